package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/ops/dlq"
	"github.com/walferry/walferry/internal/quote"
)

func dlqListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list [TOPIC]",
		Short: "List the dead letters of the bridge or of consumers",
		Long: "Print a line for each dead letter: time, database or consumer group, origin, event id and reason. Keys and payloads\n" +
			"are not shown. TOPIC is what a consumer has in Config.DeadLetters: a topic of Kafka, a subject of JetStream or a queue\n" +
			"of RabbitMQ. Without TOPIC, list the dead letters of the bridge.",
		Example: "  walferry dlq list\n  walferry dlq list billing.dead-letters --json",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return oneArg(cmd, args)
		},
	}
	path, asJSON := configFlag(cmd), cmd.Flags().Bool("json", false, "print a line of JSON for each dead letter")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		needs := needsState
		if len(args) > 0 {
			needs = needsConsumers
		}
		cfg, databases, err := chosen(*path, "", needs)
		if err != nil {
			return err
		}
		ctx, stop := untilSignalled(cmd.Context())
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
			if n++; *asJSON {
				return jsonEncoder(cmd.OutOrStdout()).Encode(l)
			}
			_, err := io.WriteString(cmd.OutOrStdout(), quote.Sprintf("%s  %s  %s  id %q  %q\n", l.Time.Format(time.RFC3339), l.By, l.Origin, l.ID, l.Reason))
			return err
		}
		for _, db := range databases {
			if err := dlq.List(ctx, options(cfg, db), topic, show); err != nil {
				return withAdvice(first, err)
			}
		}
		printf(cmd.ErrOrStderr(), "dead letters in %s: %d\n", place, n)
		return nil
	}
	return cmd
}

func dlqReplayCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "replay TOPIC",
		Short: "Send the dead letters of a consumer group back to that group",
		Long: "Send the dead letters that a group has written to TOPIC, with the Go package consume, to where only that group reads them.\n" +
			"Dead letters with the same key are sent in order. The next replay sends only new ones. If the command fails or is\n" +
			"killed, run it again. That may send duplicates, with the same id. It needs only the broker.\n\n" +
			"Kafka: they go to the topic GROUP.replay, and are remembered for as long as Kafka keeps the offsets of the group\n" +
			"GROUP.replay. Many dead letters are sorted in temporary files, in TMPDIR.\n" +
			"JetStream: TOPIC is a subject. They go to the stream walferry_group_GROUP, which is created if it is missing.\n" +
			"RabbitMQ: TOPIC is a queue. They move from there to the queue of the group.\n\n" +
			"For the dead letters of the bridge, use `walferry dlq retry`.",
		Example: "  walferry dlq replay billing.dead-letters --group billing",
		Args:    oneArg,
	}
	path, group := configFlag(cmd), cmd.Flags().String("group", "", "`name` of the consumer group; required")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *group == "" {
			return &usageError{fmt.Errorf("--group is required, because only dead letters of consumers can be replayed: `walferry dlq list %s` shows the groups", quote.Word(args[0]))}
		}
		cfg, databases, err := chosen(*path, "", needsConsumers)
		if err != nil {
			return err
		}
		ctx, stop := untilSignalled(cmd.Context())
		defer stop()
		o := options(cfg, databases[0])
		r, err := dlq.Replay(ctx, o, args[0], *group, func(origin string) {
			printf(cmd.ErrOrStderr(), "not sent: the dead letter from %s\n", origin)
		})
		if err == nil || r.Sent > 0 {
			printf(cmd.OutOrStdout(), "dead letters of group %s: %d sent to %s, %d replayed earlier\n", *group, r.Sent, letterPlace(o, r.Topic), r.Earlier)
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
