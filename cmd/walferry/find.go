package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/input"
	"github.com/walferry/walferry/internal/ops/find"
)

func findCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "find ID",
		Short: "Say what has become of the event with this id",
		Long: "Say whether an event waits, is parked, is a dead letter, or was delivered, and where the broker has it. No bridge is needed.\n" +
			"If nothing proves any of these, the answer is unknown, with the reason, and the exit code is 1.\n\n" +
			"The event's row tells its topic and key, and a UUIDv7 its time, so only few records are read. If the row is deleted, or\n" +
			"the role may not read the table, --topic, --key and --since narrow the search. The payload is not printed.",
		Example: "  walferry find 0199c2b0-7c2e-7000-8000-000000000001\n  walferry find 4711 --topic outbox.event.order --key 42 --since 2h\n" +
			"  walferry find 4711 --all --json",
		Args: oneArg,
	}
	path, name := configFlag(cmd), databaseFlag(cmd)
	var o find.Options
	cmd.Flags().StringSliceVar(&o.Topics, "topic", nil, "read only these `topics`; * stands for any text")
	key := keyFlag(cmd, "the event's `key`, which tells its partition")
	since := cmd.Flags().String("since", "", "read the records from this `time` on, such as 2h or 2026-01-31T12:00:00Z")
	cmd.Flags().BoolVar(&o.All, "all", false, "read every record, and list duplicates too")
	cmd.Flags().DurationVar(&o.Timeout, "timeout", 30*time.Second, "wait for each server for this `duration` at most")
	asJSON := cmd.Flags().Bool("json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.ID = args[0]; o.ID == "" || input.HasPassword(o.ID) || o.Timeout <= 0 {
			return &usageError{errors.New("find needs the id of an event, and a --timeout above 0")}
		}
		if o.Since, err = timeFlag("--since", *since, time.Now()); err != nil {
			return &usageError{err}
		}
		cfg, databases, err := chosen(*path, *name, needsNothing)
		if err != nil {
			return err
		}
		ctx, stop := untilSignalled(cmd.Context())
		defer stop()
		for _, db := range cfg.Databases {
			o.Databases = append(o.Databases, options(cfg, db))
		}
		reports := make([]*find.Report, len(databases))
		for i, db := range databases {
			o.DB, o.Key = options(cfg, db), key(db)
			if reports[i], err = find.Run(ctx, o); err != nil {
				return err
			}
		}
		if *asJSON {
			err = printJSON(cmd.OutOrStdout(), reports)
		} else {
			printFound(cmd.OutOrStdout(), reports, o.Broker.Traits().Sequenced)
		}
		if err == nil && !slices.ContainsFunc(reports, (*find.Report).Known) {
			err = errors.New("it is not known what has become of the event")
		}
		return err
	}
	return cmd
}

func printFound(w io.Writer, reports []*find.Report, sequenced bool) {
	const milli = "2006-01-02T15:04:05.000Z07:00"
	for _, r := range reports {
		for _, e := range r.Events {
			printf(w, "%s: %s: %s\n", r.Database, r.ID, e.State)
			if e.Reason != "" {
				printf(w, "  why          %s\n", e.Reason)
			}
			if e.Table != "" {
				printf(w, "  row          in table %s\n", e.Table)
			}
			if e.Key != nil {
				printf(w, "  key          %s\n", *e.Key)
			}
			if l := e.Letter; l != nil {
				printf(w, "  dead letter  %s, of %s, since %s: %s: %s\n", l.Position, l.Where, l.Time.Format(milli), l.Kind, l.Reason)
			}
			for _, k := range e.Records {
				place := fmt.Sprintf("partition %d, offset %d", k.Partition, k.Offset)
				if sequenced {
					place = fmt.Sprintf("sequence %d", k.Offset)
				}
				printf(w, "  record       topic %s, %s, time %s\n", k.Topic, place, k.Time.Format(milli))
			}
			if len(e.Records) == 0 && e.Topic != "" {
				printf(w, "  topic        %s\n", e.Topic)
			}
		}
		for _, note := range r.Notes {
			printf(w, "  note         %s\n", note)
		}
		printf(w, "  read         %s record(s)\n", humanize.Comma(r.Read))
	}
}
