// Package reconcile compares the rows of a database's outbox tables with their records in a broker that can be read
// back, Kafka or JetStream. It can also publish the missing rows.
//
// It takes a snapshot of the tables, and waits until the bridge has passed everything that the snapshot sees. Then it
// reads the rows (read.go) and their topics (topics.go), and pairs rows with records (pair.go). foreign.go tells the
// records of other producers from those of updated rows, expiry.go decides which rows must have a record, and order.go
// whether records are in order. account.go asks the rule of delivery about each row, and stores the result. The bridge
// can run meanwhile. Only a repair publishes anything.
package reconcile

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
)

// Options say what is compared, and how.
type Options struct {
	DB database.DB
	// Repair makes Run publish the outbox rows that are missing from the broker, unless there are more than MaxRepair
	// of them.
	Repair    bool
	MaxRepair int64
	// Approve, if not nil, makes the repair that of `walferry repair`: it also publishes the rows that may be missing,
	// and whose records may have expired. Approve takes the place of MaxRepair. If it returns an error, nothing is
	// published, and Run returns that error with the result.
	Approve func(resend.Plan) error
	// Since, if not zero, limits the comparison to the rows from that time on, unless a row may be missing: see
	// since.go. It must be zero with Repair.
	Since time.Time
	// Report, if not nil, receives one JSON line per mismatch, with its kind, the event id, and the topic, partition
	// and offset.
	Report io.Writer
	// Memory is the approximate number of bytes used to sort outbox rows and records in memory. The rest spills to
	// temporary files in Dir. An empty Dir means the system's temporary directory.
	Memory int
	Dir    string
	// Timeout limits the wait for the bridge to pass the snapshot, and each wait for data or acknowledgements from the
	// broker.
	Timeout time.Duration
	// Say, if not nil, is called with each line of text for the user that is not part of the result.
	Say func(string)
	// Progress, if not nil, is called about once per row or record, and at the end of each stage. total is 0 if it is
	// unknown. done is -1 in a stage that has no count.
	Progress func(stage string, done, total int64)
}

// fullRepair reports whether the command is `walferry repair`. `walferry reconcile --repair` publishes only rows that
// are certainly missing.
func (o *Options) fullRepair() bool { return o.Approve != nil }

// The stage names passed to Options.Progress. Each is printed after a count, as in "120 rows read".
const (
	StageWait    = "KiB of WAL confirmed by the slot"
	StageTables  = "rows read"
	StageTopics  = "records read"
	StageCompare = "rows and records compared"
	StageReport  = "rows read again for the report"
)

// The stages without a count.
const (
	StageEvidence = "reading checkpoints and dead letters"
	StageTotals   = "comparing the rows with the audit's checksums"
	StageUpdates  = "waiting for Postgres' statistics of updates"
	StageCount    = "counting the rows"
	StageRecord   = "storing the result"
)

// beginStage reports a stage that has no count.
func (o *Options) beginStage(stage string) {
	if o.Progress != nil {
		o.Progress(stage, -1, 0)
	}
}

// run compares the rows of one snapshot with their topics. attempt collects its inputs before any row is read.
type run struct {
	o       Options
	frame   *opening
	reader  broker.Reader
	router  *route.Router
	content *contentHasher

	// since is the range of the rows and records that are read.
	since timeRange

	// queries select its rows, and tables has their counts. Both have one element for each outbox table.
	queries []table.Query
	tables  []TableResult

	// recorded is what walferry has recorded about the rows.
	recorded *recorded

	// totals says which periods have unsent rows. It is zero unless this is a repair with the audit on.
	totals resend.Totals

	// changes says which periods have updated rows. It is nil without an audit.
	changes *audit.PeriodStates

	// The remaining fields collect what is found.

	comparison *comparison
	account    *account

	// topicNumbers has the index in comparison.topics of each topic, or group of topics, that a row goes to.
	topicNumbers map[string]uint32

	// holders are the topics whose records were read.
	holders delivery.Holders

	// hints are the first lines of Result.Hints.
	hints []string
}

// Run compares one database's outbox tables with the broker. Mismatches are reported in the result, not as an error. If
// too many rows are missing to repair, or a match is unfit, it returns both the result and an error.
// Its errors are *bridge.Error.
func Run(ctx context.Context, o Options) (*Result, error) {
	var out outcome
	try := func(awaitFirst bool) error {
		return table.Retry(func() (err error) {
			began := time.Now()
			if out, err = attempt(ctx, o, awaitFirst); err == nil {
				out.result.Seconds = time.Since(began).Seconds()
			}
			return err
		})
	}
	err := try(false)
	if errors.Is(err, errUpdated) {
		err = try(true)
	}
	if whole, ok := errors.AsType[*needsWholeError](err); ok {
		return runWhole(ctx, o, whole.why)
	}
	if err != nil {
		return nil, bridge.Explain(o.DB.Database.Name, err)
	}
	return out.result, bridge.Explain(o.DB.Database.Name, cmp.Or(out.refused, out.result.skipped))
}

// outcome is the result of an attempt that has finished its comparison.
type outcome struct {
	result *Result

	// refused says why the repair has published nothing. It is nil if the repair was approved, or not asked for.
	refused error
}

var errNoTable = hint.Errorf("see databases.outbox",
	"no outbox table is configured, and logical messages have no rows to compare with topics")

// attempt takes a snapshot, reads both proofs of delivery, and then compares. awaitFirst makes it wait for Postgres'
// statistics of updates before it reads the rows: see awaitUpdatesLate.
func attempt(ctx context.Context, o Options, awaitFirst bool) (out outcome, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	if o.Repair {
		if o.DB, err = resend.WithTotals(ctx, o.DB); err != nil {
			return out, err
		}
	}
	if entry := o.DB.Database; len(entry.Outbox) == 0 && len(entry.Patterns) == 0 {
		return out, errNoTable
	}
	frame, err := o.open(ctx)
	if err != nil {
		return out, err
	}
	defer frame.Close(ctx)
	queries := frame.Tables.FitQueries()
	if len(queries) == 0 {
		return out, errNoTable
	}
	content := newContentHasher(o.DB, queries)
	c := newComparison(o.Dir, o.Memory, content.named...)
	defer func() { err = errors.Join(err, c.Close()) }()

	since, err := o.selectSince(ctx, frame.Snapshot, queries)
	if err != nil {
		return out, err
	}
	reader, err := o.openReader(ctx)
	if err != nil {
		return out, err
	}
	defer reader.Close()
	if err := o.awaitBridge(ctx, frame); err != nil {
		return out, err
	}

	o.beginStage(StageEvidence)
	known, err := o.readRecorded(ctx, frame)
	if err != nil {
		return out, err
	}
	defer known.lastValues.Close()
	if err := o.checkNoRecordedLoss(known); err != nil {
		return out, err
	}
	queries = known.evidence.Classify(queries)
	var hints []string
	if awaitFirst {
		o.beginStage(StageUpdates)
		if _, err := known.evidence.AwaitUpdates(ctx, o.DB, func(text string) { hints = append(hints, text) }); err != nil {
			return out, err
		}
	}
	totals, err := o.compareTotals(ctx, frame, known, queries)
	if err != nil {
		return out, err
	}
	changes, err := o.findChanges(ctx, frame.Conn, known.values, totals, since.ages())
	if err != nil {
		return out, err
	}
	o.beginStage(StageCount)
	tables, err := countRows(ctx, frame.Snapshot, queries)
	if err != nil {
		return out, err
	}

	account := newAccount(frame.Frame)
	c.owed = func(r *row, missing bool) { account.oweRow(tables[r.source].Table, r, missing) }
	c.sources = o.orderings(frame.Snapshot, queries, known.polled)
	if o.Repair {
		c.findings = database.NewFindings(o.DB)
	}
	routing := o.DB.RouteConfig()
	routing.PositionHeader = "" // a row has no position
	w := &run{
		o:            o,
		frame:        frame,
		reader:       reader,
		router:       route.New(routing),
		content:      content,
		since:        since,
		queries:      queries,
		tables:       tables,
		recorded:     known,
		totals:       totals,
		changes:      changes,
		comparison:   c,
		account:      account,
		topicNumbers: map[string]uint32{},
		hints:        hints,
	}
	return w.reconcile(ctx, awaitFirst)
}

// reconcile compares the rows with the records, publishes the missing rows in a repair, and stores the result.
func (w *run) reconcile(ctx context.Context, awaitedUpdates bool) (outcome, error) {
	if err := w.readTables(ctx); err != nil {
		return outcome{}, err
	}
	if !w.readsAgain() {
		w.frame.CloseSnapshot(ctx)
	}
	if err := w.readTopics(ctx); err != nil {
		return outcome{}, err
	}
	if err := w.compare(ctx); err != nil {
		return outcome{}, err
	}
	if !w.o.Since.IsZero() && w.mayHaveMissingRows() {
		since := w.o.Since.UTC().Format(time.RFC3339)
		return outcome{}, &needsWholeError{"a row since " + since + ", or one without an age, has no record from that time"}
	}
	if !awaitedUpdates {
		if err := w.confirmNoUpdates(ctx); err != nil {
			return outcome{}, err
		}
		if err := w.awaitUpdatesLate(ctx); err != nil {
			return outcome{}, err
		}
	}
	w.noteForeign()
	refused, err := w.ask(ctx)
	if err != nil {
		return outcome{}, err
	}
	repairs := w.o.Repair && refused == nil
	if err := w.reportDefects(ctx, repairs); err != nil {
		return outcome{}, err
	}
	if w.readsAgain() && w.frame.Snapshot.Err() != nil {
		return outcome{}, w.frame.Snapshot.Err()
	}
	if err := w.recordResult(ctx, repairs); err != nil {
		return outcome{}, err
	}
	return outcome{result: w.result(), refused: refused}, nil
}

// readsAgain reports whether mismatches require a second read of their rows, to repair them or to list them in
// the report.
func (w *run) readsAgain() bool { return w.o.Repair || w.o.Report != nil }

// progress returns a function that reports the progress of a stage.
func (w *run) progress(stage string) func(done, total int64) {
	if w.o.Progress == nil {
		return func(int64, int64) {}
	}
	w.o.Progress(stage, 0, 0)
	return func(done, total int64) { w.o.Progress(stage, done, total) }
}

// compare finds the missing, duplicated, different and out-of-order events among the outbox rows and records that were
// read.
func (w *run) compare(ctx context.Context) error {
	total := int64(0)
	for _, t := range w.comparison.topics {
		total += 2*t.counts.Rows + t.counts.Records // a row may be visited twice: to match it, then to check expiry or order
	}
	const reportEvery = 4096
	report := w.progress(StageCompare)
	var done int64
	err := w.comparison.finish(w.recorded.history, func() error {
		done++
		if done%reportEvery == 0 {
			report(min(done, total-1), total)
			return context.Cause(ctx)
		}
		return nil
	})
	report(total, total)
	return err
}
