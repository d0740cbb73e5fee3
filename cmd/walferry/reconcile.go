package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
)

// exitDefects is the exit code if the outbox tables do not match the Kafka topics.
const exitDefects = 68

// defectsError lists the databases whose outbox tables do not match the Kafka topics.
type defectsError struct{ databases []string }

func (e *defectsError) Error() string {
	return "tables and topics do not agree: " + strings.Join(e.databases, ", ")
}

func reconcileCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "reconcile",
		Short: "Compare the outbox tables with their topics",
		Long: "Compare a snapshot of the outbox tables with their topics, and count:\n\n" +
			"  missing:       rows without a record\n" +
			"  duplicated:    further records of the same row\n" +
			"  different:     records whose key, value or headers differ from their row\n" +
			"  out of order:  events that follow a later event of their key\n" +
			"  unknown:       rows whose record may have expired or been compacted\n" +
			"  without row:   records whose row is deleted, too new, or before --since\n\n" +
			"To publish the missing rows, use `walferry repair`.\n\n" +
			"--since compares only the rows whose UUIDv7 id or time_column is from that time on. If one of them has no record, all rows are compared.\n\n" +
			"walferry must be running. This needs SELECT on the tables, and permission to read the topics. While the tables are read, VACUUM cannot " +
			"remove rows that were deleted since.\n\n" +
			"The exit code is 68 if tables and topics differ, or if rows are unknown or open dead letters. Repaired rows and records without a row " +
			"do not count, and duplicates count only with exactly_once. With the audit, a row that was updated after it was sent is only a warning. " +
			"The exit code is 1 if the comparison failed.",
		Example: "  walferry reconcile --report defects.ndjson\n" +
			"  walferry reconcile --since 25h\n" +
			"  walferry reconcile --json --metrics /var/lib/node_exporter/walferry.prom\n" +
			"  walferry reconcile --database shop",
		Args: noArgs,
	})
	choiceFlags(cmd)
	f := reconcileFlags{memory: 64 << 20}
	flags := cmd.Flags()
	flags.BoolVar(&f.repair, "repair", false, "publish missing events, without asking; prefer walferry repair")
	flags.Uint32Var(&f.maxRepair, "max-repair", 1000, "if a database has more missing events than this `number`, publish none and fail")
	flags.StringVar(&f.since, "since", "", "compare only the rows from this "+timeUsage)
	f.json = jsonFlag[[]*reconcile.Result](cmd)
	flags.StringVar(&f.report, "report", "", "write each defect as a line of JSON to this `file`: kind, id and place, without payload and key")
	flags.StringVar(&f.metrics, "metrics", "", "write metrics to this `file` for node_exporter's textfile collector")
	flags.DurationVar(&f.timeout, "timeout", 5*time.Minute, "fail after this `duration` without an answer from the broker, or if the slot needs longer to confirm the rows")
	flags.Var(&f.memory, "memory", "keep about this number of `bytes` in memory, and the rest in temporary files")
	flags.StringVar(&f.dir, "dir", "", "`directory` of the temporary files (default: that of the system)")
	cmd.RunE = func(*cobra.Command, []string) error { return f.run(cmd) }
	return cmd
}

type reconcileFlags struct {
	json                 *jsonOutput[[]*reconcile.Result]
	repair               bool
	maxRepair            uint32
	report, metrics, dir string
	since                string
	memory               byteSize
	timeout              time.Duration
}

// byteSize is a flag value that accepts a size such as 64MiB.
type byteSize uint64

func (s *byteSize) String() string { return humanize.IBytes(uint64(*s)) }
func (s *byteSize) Type() string   { return "bytes" }

// Set implements pflag.Value.
func (s *byteSize) Set(text string) error {
	n, ok := input.Size(strings.ReplaceAll(text, ",", "")) // this flag was released with commas between thousands
	if !ok || n < leastMemory || n > mostMemory {
		return fmt.Errorf("must be from %s to %s", humanize.IBytes(leastMemory), humanize.IBytes(mostMemory))
	}
	*s = byteSize(n)
	return nil
}

const (
	leastMemory = 1 << 20
	mostMemory  = 1 << 40
	// beside is the memory that the process needs in addition to --memory, mostly for Kafka fetch responses. The sum of both
	// is the Go runtime's soft memory limit.
	beside = 64 << 20
)

// parseSince returns the time of --since, or the zero time without that flag.
func (f *reconcileFlags) parseSince(cmd *command) (time.Time, error) {
	now := time.Now()
	since, err := timeFlag("--since", f.since, now)
	switch {
	case err != nil, !cmd.Flags().Changed("since"):
		return time.Time{}, err
	case f.since == "":
		return since, errors.New("--since needs a time such as 25h")
	case since.After(now):
		return since, fmt.Errorf("--since: %s is in the future", f.since)
	case f.repair:
		return since, errors.New("--since does not go with --repair, because a repair must compare all rows")
	}
	return since.Truncate(time.Second), nil
}

// run compares the outbox tables with the Kafka topics, one database at a time.
func (f *reconcileFlags) run(cmd *command) (err error) {
	since, err := f.parseSince(cmd)
	if err != nil {
		return &usageError{err}
	}
	cfg, databases, err := chosen(cmd, needsTopics)
	if err != nil {
		return err
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(int64(f.memory) + beside)
	}
	var report io.Writer
	if f.report != "" {
		var file *os.File
		file, err = os.OpenFile(f.report, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) // owner only: event IDs may be personal data
		if err != nil {
			return &usageError{fmt.Errorf("--report: %w", err)}
		}
		lines := bufio.NewWriter(file)
		report = lines
		defer func() {
			if failed := errors.Join(lines.Flush(), file.Close()); failed != nil {
				err = fmt.Errorf("--report: %w", failed)
			}
		}()
	}
	results := []*reconcile.Result{}
	success := map[string]float64{}
	bad := &defectsError{}
	failed := forEach(cmd, databases, noLimit, func(ctx context.Context, db config.Database) error {
		success[db.Name] = 0
		if err := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.OwnDeployment, delivers: f.repair, timeout: f.timeout}); err != nil {
			return err
		}
		progress := newProgress(db.Name)
		r, err := reconcile.Run(ctx, reconcile.Options{
			DB: cmd.openLogging(progress.stderr(), cfg, db), Repair: f.repair, MaxRepair: int64(f.maxRepair), Report: report, Memory: int(f.memory), Dir: f.dir,
			Since: since, Timeout: f.timeout, Progress: progress.show, Say: progress.say(textErr(cmd)),
		})
		progress.end()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if r != nil {
			results = append(results, r)
		}
		if r != nil && reconcile.Skipped(r) == nil {
			success[db.Name] = 1
		}
		if r != nil && !r.Agree {
			bad.databases = append(bad.databases, fmt.Sprintf("%s (%s)", db.Name, r.Verdict))
		}
		if r != nil && !f.json.on {
			err = errors.Join(err, printResult(textOut(cmd), r))
		}
		return err
	})
	if errors.Is(failed, errInterrupted) {
		return errors.New("interrupted before everything was compared")
	}
	if f.metrics != "" {
		if err := reconcile.WriteMetrics(f.metrics, results, success); err != nil {
			return fmt.Errorf("--metrics: %w", err)
		}
	}
	if err := f.json.print(results); err != nil {
		return err
	}
	if failed == nil && len(bad.databases) > 0 {
		return bad
	}
	return failed
}

func printResult(out io.Writer, r *reconcile.Result) error {
	verdict := map[reconcile.Verdict]string{
		reconcile.Agree: "tables and topics agree", reconcile.Differ: "TABLES AND TOPICS DO NOT AGREE",
		reconcile.Undelivered: "SOME ROWS ARE NOT DELIVERED", reconcile.Unknown: "IT IS UNKNOWN WHETHER ALL ROWS WERE DELIVERED",
	}[r.Verdict]
	if !r.Since.IsZero() {
		verdict += ", for the rows since " + r.Since.Format(time.RFC3339)
	}
	upTo := r.Time.Format(time.RFC3339)
	if r.LSN != event.LSN(0).String() {
		upTo = r.LSN + " at " + upTo
	}
	printf(out, "%s: %s, up to %s, delivery %s, in %.1f s\n", r.Database, verdict, upTo, r.Delivery, r.Seconds)
	w := tabwriter.NewWriter(out, 0, 4, 2, ' ', tabwriter.AlignRight)
	printf(w, "rows\trecords\tmissing\trepaired\tduplicated\tdifferent\tout of order\tunknown\twithout row\t  topic\n")
	line := func(c *reconcile.Counts, topic string) {
		for _, n := range []int64{c.Rows, c.Records, c.Missing, c.Repaired, c.Duplicated, c.Different, c.OutOfOrder, c.Unknown, c.Pruned} {
			printf(w, "%d\t", n)
		}
		printf(w, "  %s\n", topic)
	}
	for i := range r.Topics {
		t := &r.Topics[i]
		name := t.Topic
		switch {
		case t.Partitions == 0:
			name += " (does not exist)"
		case t.Compacted:
			name += " (compacted)"
		}
		line(&t.Counts, name)
	}
	line(&r.Total, "in all")
	if err := w.Flush(); err != nil {
		return err
	}
	for _, t := range r.Tables {
		if r.Total.Repaired > 0 {
			printf(out, "  rows of %s were published %s\n", t.Table, t.Order)
		}
	}
	for _, hint := range r.Hints {
		printf(out, "  %s\n", hint)
	}
	return nil
}
