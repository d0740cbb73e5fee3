package main

import (
	"errors"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/shadow"
	"github.com/walferry/walferry/internal/lib/plural"
)

// errShadowDiffers has the exit code exitDefects.
var errShadowDiffers = errors.New("the records are not those of Debezium: docs/guides/debezium.md lists the options, and the differences on purpose")

func shadowCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "shadow",
		Short: "Compare walferry's records with those of a running Debezium",
		Long: "Read a temporary copy of Debezium's slot, and publish its events to topics with a prefix. Then compare the key, value, headers and " +
			"partition of each record with Debezium's. The report does not show their content.\n\n" +
			"Debezium's slot and topics are not changed. The Kafka client needs READ on both sets of topics. Delete the topics with the prefix " +
			"afterwards.\n\n" +
			"The exit code is 68 if records differ, and 1 if they could not be compared or there was no event.",
		Example: "  walferry shadow --duration 10m\n" +
			"  walferry shadow --events 1000 --json",
		Args: noArgs,
	})
	choiceFlags(cmd)
	flags := cmd.Flags()
	o := shadow.Options{Say: func(line string) { printf(textErr(cmd), "%s\n", line) }}
	flags.StringVar(&o.Prefix, "topic-prefix", "shadow.", "put this `text` before the names of walferry's topics")
	flags.DurationVar(&o.Duration, "duration", time.Minute, "publish for this `duration`")
	flags.IntVar(&o.Events, "events", 100_000, "stop publishing earlier, after this `number` of events")
	flags.DurationVar(&o.Wait, "timeout", time.Minute, "maximum `duration` of the wait for Debezium's records")
	aliasFlag(cmd, "wait", "timeout")
	out := jsonFlag[*shadow.Report](cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if o.Duration <= 0 || o.Events <= 0 {
			return &usageError{errors.New("--duration and --events must be positive")}
		}
		cfg, db, err := chosenOne(cmd, needsKafkaFor("it compares partitions and records with those of Debezium's outbox router"))
		if err != nil {
			return err
		}
		if err := needsWAL(db, "shadow reads a copy of Debezium's slot: name that slot in the configuration"); err != nil {
			return err
		}
		ctx, stop := untilSignalled(cmd.Context())
		defer stop()
		o.DB = cmd.open(cfg, db)
		report, err := shadow.Run(ctx, o)
		if err != nil {
			return err
		}
		if out.on {
			err = out.print(report)
		} else {
			printShadow(textOut(cmd), report)
		}
		if err == nil && len(report.Differences) > 0 {
			return errShadowDiffers
		}
		return err
	}
	return cmd
}

func printShadow(w io.Writer, r *shadow.Report) {
	printRaw(w, plural.Sprintf("%7d event{|s}\n%7d equal\n", r.Events, r.Equal))
	if r.Reordered > 0 {
		printf(w, "%7d equal except for the order of fields inside arrays, which Debezium changes at each start\n", r.Reordered)
	}
	for _, what := range slices.Sorted(maps.Keys(r.Differences)) {
		printf(w, "%7d %s\n", r.Differences[what].Count, what)
		for _, example := range r.Differences[what].Examples {
			printf(w, "          %s\n", example)
		}
	}
}
