package main

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/tail"
	"github.com/walferry/walferry/internal/lib/quote"
)

func tailCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "tail",
		Short: "Show events as they are published",
		Long: "Print a line for each new event, with its payload, until Ctrl-C. This does not affect consumers.\n\n" +
			"If the broker cannot be read back, tail shows what is committed in Postgres instead, whether it was delivered or not. That needs a " +
			"temporary replication slot.",
		Example: "  walferry tail\n" +
			"  walferry tail --topic 'outbox.event.order*' --key 42\n" +
			"  walferry tail --since 10m --count 100 --json",
		Args: noArgs,
	})
	choiceFlags(cmd)
	var o tail.Options
	cmd.Flags().StringSliceVar(&o.Topics, "topic", nil, "only events of these `topics`; * stands for any text")
	key := keyFlag(cmd, "only events with this `key`")
	since := cmd.Flags().String("since", "", "start at this "+timeUsage)
	count := cmd.Flags().Uint32("count", 0, "end after this `number` of events")
	out := jsonLinesFlag[*tail.Event](cmd, "event")
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		if o.Since, err = timeFlag("--since", *since, time.Now()); err != nil {
			return &usageError{err}
		}
		cfg, db, err := chosenOne(cmd, needsNothing)
		if err != nil {
			return err
		}
		o.Key = key(db)
		ctx, stop := untilSignalled(cmd.Context())
		defer stop()
		o.DB, o.Count = cmd.open(cfg, db), int(*count)
		o.Say = func(line string) { printf(textErr(cmd), "%s\n", line) }
		sequenced := o.DB.Broker.Traits().Sequenced
		o.Show = func(e *tail.Event) error { return printEvent(cmd.OutOrStdout(), e, sequenced) }
		if out.on {
			o.Show = out.line
		}
		return bridge.Explain(db.Name, tail.Run(ctx, o))
	}
	return cmd
}

// printEvent prints an event as one line.
func printEvent(w io.Writer, e *tail.Event, sequenced bool) error {
	place := e.Topic
	if e.Offset != nil && sequenced {
		place += fmt.Sprintf("@%d", *e.Offset)
	} else if e.Offset != nil {
		place += fmt.Sprintf("/%d@%d", *e.Partition, *e.Offset)
	}
	bytes := func(text *string, raw []byte, none string) string {
		switch {
		case text != nil:
			return *text
		case raw != nil:
			return string(raw)
		}
		return none
	}
	_, err := io.WriteString(w, quote.Sprintf("%s %s id=%s key=%s %s\n",
		e.Time.Format("15:04:05.000Z"), place, e.ID, bytes(e.Key, e.KeyBase64, "(none)"), bytes(e.Value, e.ValueBase64, "(tombstone)")))
	return err
}
