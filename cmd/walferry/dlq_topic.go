package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/ops/dlq"
)

func dlqListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list [TOPIC]",
		Short: "List the open dead letters of walferry or of consumers",
		Long: "Print a line for each open dead letter: time, database or consumer group, origin, event id and reason. Keys and payloads are not shown.\n\n" +
			"With TOPIC, list the dead letters that consumers have written with the Go package consume. TOPIC is their Config.DeadLetters: a Kafka " +
			"topic, a JetStream subject or a RabbitMQ queue.",
		Example: "  walferry dlq list\n" +
			"  walferry dlq list billing.dead-letters --json",
		Args: optionalArg,
	}
	path, name, timeout, out := configFlag(cmd), databaseFlag(cmd), timeoutFlag(cmd, 0), jsonLinesFlag[dlq.Letter](cmd, "dead letter")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		needs := needsState
		if len(args) > 0 {
			needs = needsConsumers
		}
		if len(args) > 0 && *name != "" {
			return &usageError{errors.New("the dead letters of consumers belong to no database: give either TOPIC or --database")}
		}
		cfg, databases, err := chosen(*path, *name, needs)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		topic, n := strings.Join(args, ""), 0
		if topic != "" {
			cfg.State = config.State{} // the broker is read, wherever the bridge keeps its dead letters
		}
		first, place := options(cfg, databases[0]), "topic "+cfg.Kafka.DeadLetterTopic
		switch {
		case topic != "":
			place, databases = letterPlace(first, topic), databases[:1]
		case cfg.State.Store != "" || !cfg.Sink.IsKafka():
			place = first.Letters.Place()
		default:
			databases = databases[:1] // they share the topic
		}
		show := func(l dlq.Letter) error {
			n++
			if out.on {
				return out.line(l)
			}
			_, err := io.WriteString(cmd.OutOrStdout(), quote.Sprintf("%s  %s  %s  id %q  %q\n", l.Time.Format(time.RFC3339), l.By, l.Origin, l.ID, l.Reason))
			return err
		}
		for _, db := range databases {
			if *name != "" {
				err = dlq.ListOpen(ctx, first.Letters, show)
			} else {
				err = dlq.List(ctx, options(cfg, db), topic, show)
			}
			if err != nil {
				return withAdvice(first, err)
			}
		}
		printf(cmd.ErrOrStderr(), "dead letters in %s: %d\n", place, n)
		return nil
	}
	return cmd
}

// groupReplay is the result of `walferry dlq replay`.
type groupReplay struct {
	Group   string `json:"group"`
	To      string `json:"sent_to"`
	Sent    int64  `json:"sent"`
	Earlier int64  `json:"sent_earlier"`
	Expired int64  `json:"expired"`
}

func dlqReplayCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "replay TOPIC",
		Short: "Send the dead letters of a consumer group back to it",
		Long: "Send the dead letters that a group has written to TOPIC, with the Go package consume, back to that group only. Those with the same key " +
			"stay in order. They are sent to:\n\n" +
			"  Kafka:      the topic GROUP.replay\n" +
			"  JetStream:  the stream walferry_group_GROUP\n" +
			"  RabbitMQ:   the queue of the group\n\n" +
			"The next run sends only new dead letters. With Kafka, that holds as long as it keeps the offsets of the group GROUP.replay. If the " +
			"command is interrupted, run it again; this may send duplicates.\n\n" +
			"For walferry's own dead letters, use `walferry dlq retry`.",
		Example: "  walferry dlq replay billing.dead-letters --group billing",
		Args:    oneArg,
	}
	path, group := configFlag(cmd), cmd.Flags().String("group", "", "`name` of the consumer group; required")
	timeout, out := timeoutFlag(cmd, 0), jsonFlag[groupReplay](cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *group == "" {
			return &usageError{fmt.Errorf("--group is required, because only dead letters of consumers can be replayed: `walferry dlq list %s` shows the groups", quote.Word(args[0]))}
		}
		cfg, databases, err := chosen(*path, "", needsConsumers)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		o := options(cfg, databases[0])
		r, err := dlq.Replay(ctx, o, args[0], *group, func(origin string) {
			printf(cmd.ErrOrStderr(), "not sent: the dead letter from %s\n", origin)
		})
		if err == nil || r.Sent > 0 {
			printf(textOut(cmd), "dead letters of group %s: %d sent to %s, %d replayed earlier\n", *group, r.Sent, letterPlace(o, r.Topic), r.Earlier)
			err = cmp.Or(err, out.print(groupReplay{*group, r.Topic, int64(r.Sent), int64(r.Earlier), int64(r.Expired)}))
		}
		if err != nil && ctx.Err() != nil {
			return errors.New("interrupted: run the command again, which may repeat the dead letters that were sent now")
		}
		if err == nil && r.Expired > 0 {
			err = fmt.Errorf("%d not sent, because the dead letter has no value and the broker has deleted the original record "+
				"(hint: `walferry dlq list %s` shows their ids; write these events again)", r.Expired, quote.Word(args[0]))
		}
		return withAdvice(o, err)
	}
	return cmd
}

// letterPlace returns a name with the broker's word for it, such as "queue billing".
func letterPlace(o database.DB, name string) string {
	if b, ok := o.Broker.(broker.Consumed); ok {
		return b.LetterPlace() + " " + name
	}
	return name
}

// withAdvice adds the hint that an error has, or that the broker has for it.
func withAdvice(o database.DB, err error) error {
	var advice string
	if e, ok := errors.AsType[*hint.Error](err); ok {
		advice = e.Hint
	} else if err != nil {
		_, advice, _ = o.Broker.Classify(err)
	}
	if advice == "" {
		return err
	}
	return fmt.Errorf("%w (hint: %s)", err, advice)
}
