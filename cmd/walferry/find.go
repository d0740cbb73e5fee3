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

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/find"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/database"
)

func findCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "find [ID]",
		Short: "Show what happened to an event, or to the events of a key",
		Long: "Show whether an event is waiting, parked, a dead letter or delivered, and where the broker has it. With --key instead of ID, show the " +
			"latest events of that key, with their types and times. Payloads are not printed, and walferry need not be running.\n\n" +
			"If the row is deleted or cannot be read, use --topic, --key and --since to narrow the search in the broker.\n\n" +
			"The exit code is 1 if the state is unknown. The output says why.",
		Example: "  walferry find 0199c2b0-7c2e-7000-8000-000000000001\n" +
			"  walferry find --key 42 --topic outbox.event.order\n" +
			"  walferry find 4711 --key 42 --since 2h",
		Args: optionalArg,
	})
	choiceFlags(cmd)
	var o find.Options
	cmd.Flags().StringSliceVar(&o.Topics, "topic", nil, "read only these `topics`; * stands for any text")
	key := keyFlag(cmd, "the `key` of the events")
	since := cmd.Flags().String("since", "", "read the broker's records from this "+timeUsage)
	cmd.Flags().BoolVar(&o.All, "all", false, "read every record, and list duplicates too")
	cmd.Flags().DurationVar(&o.Timeout, "timeout", 30*time.Second, "maximum `duration` of the wait for each server")
	out := jsonFlag[[]*find.Report](cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) (err error) {
		o.ID = strings.Join(args, "")
		if o.ID == "" && (len(args) > 0 || !cmd.Flags().Changed("key")) || input.HasPassword(o.ID) || o.Timeout <= 0 {
			return &usageError{errors.New("find needs the id of an event or --key, and a --timeout above 0")}
		}
		if o.Since, err = timeFlag("--since", *since, time.Now()); err != nil {
			return &usageError{err}
		}
		cfg, databases, err := chosen(cmd, needsNothing)
		if err != nil {
			return err
		}
		reports := []*find.Report{}
		var empty []*find.Report // they are printed last
		errs := &shownErrors{}
		err = forEach(cmd, databases, noLimit, func(ctx context.Context, db config.Database) error {
			o.DB, o.Key = cmd.open(cfg, db), key(db)
			o.Databases = sharingBroker(cmd, cfg, db)
			report, err := find.Run(ctx, o)
			if err != nil {
				return err
			}
			reports = append(reports, report)
			switch {
			case out.on:
			case report.Empty && len(databases) > 1:
				empty = append(empty, report)
			default:
				printFound(textOut(cmd), report, o.DB.Broker.Traits().Sequenced, errs)
			}
			return nil
		})
		if idIsNowhere := o.ID != "" && len(empty) == len(reports); idIsNowhere { // each reason says how to search further
			for _, report := range empty {
				printFound(textOut(cmd), report, false, errs)
			}
		} else {
			printEmpty(textOut(cmd), empty, errs)
		}
		err = errors.Join(err, out.print(reports))
		if err == nil && !slices.ContainsFunc(reports, (*find.Report).Known) {
			err = errors.New("it is not known what has become of the event")
		}
		return err
	}
	return cmd
}

// sharingBroker returns the databases that may publish to the broker of db.
func sharingBroker(cmd *command, cfg *config.Config, db config.Database) (all []database.DB) {
	for _, other := range cfg.Databases {
		if config.MayShareBroker(config.For(cfg, db), config.For(cfg, other)) {
			all = append(all, cmd.open(cfg, other))
		}
	}
	return all
}

// printFound prints a report. sequenced says that the broker numbers its records without partitions.
func printFound(w io.Writer, r *find.Report, sequenced bool, errs *shownErrors) {
	for _, e := range r.Events {
		printf(w, "%s: %s: %s\n", r.Database, cmp.Or(r.ID, e.ID, "(no id)"), e.State)
		if e.Reason != "" {
			printf(w, "  why          %s\n", e.Reason)
		}
		if e.Type != "" {
			printf(w, "  type         %s\n", e.Type)
		}
		if len(e.Records) == 0 && !e.Time.IsZero() {
			printf(w, "  time         %s\n", e.Time.Format(eventTime))
		}
		if e.Table != "" {
			printf(w, "  row          in table %s\n", e.Table)
		}
		if e.Key != nil {
			printf(w, "  key          %s\n", *e.Key)
		}
		if l := e.Letter; l != nil {
			printf(w, "  dead letter  %s, of %s, since %s: %s: %s\n", l.Position, l.Where, l.Time.Format(eventTime), l.Kind, l.Reason)
		}
		for _, k := range e.Records {
			place := fmt.Sprintf("partition %d, offset %d", k.Partition, k.Offset)
			if sequenced {
				place = fmt.Sprintf("sequence %d", k.Offset)
			}
			printf(w, "  record       topic %s, %s, time %s\n", k.Topic, place, k.Time.Format(eventTime))
		}
		if len(e.Records) == 0 && e.Topic != "" {
			printf(w, "  topic        %s\n", e.Topic)
		}
	}
	printFindNotes(w, r.Notes, errs)
	printf(w, "  read         %s %s\n", humanize.Comma(r.Read), english.PluralWord(int(r.Read), "record", ""))
}

func printFindNotes(w io.Writer, notes []string, errs *shownErrors) {
	for _, note := range notes {
		if strings.Contains(note, " cannot be read: ") {
			note = errs.once(note)
		}
		printf(w, "  note         %s\n", note)
	}
}

// printEmpty prints one line for all reports that have the same notes.
func printEmpty(w io.Writer, reports []*find.Report, errs *shownErrors) {
	for len(reports) > 0 {
		notes := reports[0].Notes
		var names []string
		var others []*find.Report
		for _, r := range reports {
			if slices.Equal(r.Notes, notes) {
				names = append(names, r.Database)
			} else {
				others = append(others, r)
			}
		}
		printf(w, "%s: no row, dead letter or record was found%s\n", strings.Join(names, ", "), reports[0].Scope())
		printFindNotes(w, notes, errs)
		reports = others
	}
}
