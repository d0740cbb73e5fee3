package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands/dlq"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/quote"
)

func dlqListCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "list [TOPIC]",
		Short: "List the open dead letters of walferry or of consumers",
		Long: "Print a line for each open dead letter: time, database or consumer group, origin, event id and reason. Keys and payloads are not shown.\n\n" +
			"With TOPIC, list the dead letters that consumers have written with the Go package consume. TOPIC is their Config.DeadLetters: a Kafka " +
			"topic, a JetStream subject or a RabbitMQ queue. Replayed ones are left out. If the file has several brokers, --database chooses one.",
		Example: "  walferry dlq list\n" +
			"  walferry dlq list billing.dead-letters --json",
		Args: optionalArg,
	})
	choiceFlags(cmd)
	timeout, out := timeoutFlag(cmd, 0), jsonLinesFlag[dlq.Letter](cmd, "dead letter")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		topic := strings.Join(args, "")
		databases, lists, err := letterLists(cmd, topic)
		if err != nil {
			return err
		}
		n := 0
		show := func(l dlq.Letter) error {
			n++
			if out.on {
				return out.line(l)
			}
			line := quote.Sprintf("%s  %s  %s  id %q  %q", l.Time.Format(time.RFC3339), l.By, l.Origin, l.ID, l.Reason)
			if l.Omitted {
				line += "  without its value: replay it before the original record expires"
			}
			_, err := io.WriteString(cmd.OutOrStdout(), line+"\n")
			return err
		}
		var places []string
		var deleted int64 // only with a topic, which is one place
		failures := forEach(cmd, databases, *timeout, func(ctx context.Context, db config.Database) error {
			l := lists[db.Name]
			var err error
			if len(chosenNames(cmd)) > 0 && topic == "" {
				err = dlq.ListOpen(ctx, l.DB.Letters, show)
			} else {
				deleted, err = dlq.List(ctx, l.DB, topic, show)
			}
			if err != nil {
				return withAdvice(l.DB, err)
			}
			if !slices.Contains(places, l.place) {
				places = append(places, l.place)
			}
			return nil
		})
		if len(places) > 0 {
			printf(textErr(cmd), "open dead letters in %s: %d\n", strings.Join(places, " and "), n)
			noteDeleted(cmd, places[0], deleted)
		}
		return failures
	}
	return cmd
}

// noteDeleted says that a place has had more dead letters. That is no failure: the broker does not say whose they were
// or why they are gone, and the retention may be short on purpose.
func noteDeleted(cmd *command, place string, deleted int64) {
	if deleted > 0 {
		printf(textErr(cmd), "note: up to %d earlier dead letters in %s have expired or were purged, and may have been replayed before that. "+
			"If this is not intended, remove the limits on its retention\n", deleted, place)
	}
}

// letterList is a place with dead letters, and a database that leads to it.
type letterList struct {
	DB    database.DB
	place string
}

// letterLists returns what `walferry dlq list` reads: the topic of consumers, or else the places of the chosen databases.
// For each place it returns one database, whose name is the key in lists.
func letterLists(cmd *command, topic string) (leading []config.Database, lists map[string]letterList, err error) {
	lists = map[string]letterList{}
	add := func(o database.DB, place string) {
		leading = append(leading, o.Database)
		lists[o.Database.Name] = letterList{o, place}
	}
	if topic != "" {
		o, err := consumersBroker(cmd)
		if err != nil {
			return nil, nil, err
		}
		// The broker is read, wherever the bridge keeps its dead letters.
		o = o.Reopen(func(s *database.Settings) { s.State = config.State{} })
		add(o, letterPlace(o, topic))
		return leading, lists, nil
	}
	cfg, databases, err := chosen(cmd, needsState)
	if err != nil {
		return nil, nil, err
	}
	for _, db := range databases {
		o := cmd.open(cfg, db)
		if o.State.Store != "" || !o.Sink.IsKafka() {
			add(o, o.Letters.Place())
			continue
		}
		place := "topic " + o.Kafka.DeadLetterTopic // it is listed with the dead letters of all databases
		listed := slices.ContainsFunc(leading, func(other config.Database) bool {
			l := lists[other.Name]
			return l.place == place && sameServers(l.DB, o)
		})
		if !listed {
			add(o, place)
		}
	}
	return leading, lists, nil
}

// consumersBroker returns a database whose broker has the dead letters of consumers. Without --database, only one broker must come into question.
func consumersBroker(cmd *command) (none database.DB, _ error) {
	cfg, databases, err := chosen(cmd, needsNothing)
	if err != nil {
		return none, err
	}
	if databases, err = need(needsConsumers).some(cmd, cfg, databases); err != nil {
		return none, err
	}
	first := cmd.open(cfg, databases[0])
	if slices.ContainsFunc(databases, func(db config.Database) bool { return !sameServers(first, cmd.open(cfg, db)) }) {
		return none, &usageError{fmt.Errorf("the configuration has several brokers: add --database with one of: %s", finding.Some(config.Names(databases)))}
	}
	return first, nil
}

// sameServers reports whether two databases name the same broker.
func sameServers(a, b database.DB) bool {
	if a.Sink.IsKafka() {
		return slices.ContainsFunc(a.Kafka.Brokers, func(seed string) bool { return slices.Contains(b.Kafka.Brokers, seed) })
	}
	return config.Changed(a.Sink, b.Sink) == nil
}

// groupReplay is the result of `walferry dlq replay`.
type groupReplay struct {
	Group   string `json:"group"`
	To      string `json:"sent_to"`
	Sent    int64  `json:"sent"`
	Earlier int64  `json:"sent_earlier"`
	Expired int64  `json:"expired"`
}

func dlqReplayCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "replay TOPIC",
		Short: "Send the dead letters of a consumer group back to it",
		Long: "Send the dead letters that a group has written to TOPIC, with the Go package consume, back to that group only. Those with the same key " +
			"stay in order. They are sent to:\n\n" +
			"  Kafka:      the topic GROUP.replay\n" +
			"  JetStream:  the stream walferry_group_GROUP\n" +
			"  RabbitMQ:   the queue of the group\n\n" +
			"The next run sends only new dead letters. With Kafka, the command marks the replayed ones in TOPIC, so it must be allowed to write there. " +
			"If the command is interrupted, run it again; this may send duplicates.\n\n" +
			"If the file has several brokers, --database chooses one. For walferry's own dead letters, use `walferry dlq retry`.",
		Example: "  walferry dlq replay billing.dead-letters --group billing",
		Args:    oneArg,
	})
	choiceFlags(cmd)
	group := cmd.Flags().String("group", "", "`name` of the consumer group; required")
	timeout, out := timeoutFlag(cmd, 0), jsonFlag[groupReplay](cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if *group == "" {
			return &usageError{fmt.Errorf("--group is required, because only dead letters of consumers can be replayed: `walferry dlq list %s` shows the groups", quote.Word(args[0]))}
		}
		o, err := consumersBroker(cmd)
		if err != nil {
			return err
		}
		ctx, stop := within(cmd, *timeout)
		defer stop()
		r, err := dlq.Replay(ctx, o, args[0], *group, func(l dlq.Letter) {
			printf(textErr(cmd), "not sent: the dead letter from %s with id %q\n", l.Origin, l.ID)
		})
		if err == nil || r.Sent > 0 {
			printf(textOut(cmd), "dead letters of group %s: %d sent to %s, %d replayed earlier\n", *group, r.Sent, letterPlace(o, r.Topic), r.Earlier)
			err = cmp.Or(err, out.print(groupReplay{*group, r.Topic, int64(r.Sent), int64(r.Earlier), int64(r.Expired)}))
		}
		noteDeleted(cmd, letterPlace(o, args[0]), r.Deleted)
		if err != nil && ctx.Err() != nil {
			return errors.New("interrupted: run the command again, which may repeat the dead letters that were sent now")
		}
		if err == nil && r.Expired > 0 {
			err = fmt.Errorf("%d not sent, because the dead letter has no value and the broker has deleted the original record "+
				"(hint: write the events with the ids above again; their dead letters are no longer listed)", r.Expired)
		}
		return withAdvice(o, err)
	}
	return cmd
}

// letterPlace returns a name with the broker's word for it, such as "queue billing".
func letterPlace(db database.DB, name string) string {
	if b, ok := db.Broker.(broker.Consumed); ok {
		return b.LetterPlace() + " " + name
	}
	return name
}

// withAdvice adds the hint that an error has, or that the broker has for it.
func withAdvice(db database.DB, err error) error {
	var advice string
	if e, ok := errors.AsType[*hint.Error](err); ok {
		advice = e.Hint
	} else if err != nil {
		_, advice, _ = db.Broker.Classify(err)
	}
	if advice == "" {
		return err
	}
	return fmt.Errorf("%w (hint: %s)", err, advice)
}
