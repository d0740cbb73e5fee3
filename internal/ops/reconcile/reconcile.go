// Package reconcile compares the rows of a database's outbox tables with their records in Kafka, and can publish missing rows.
//
// It takes a snapshot of the tables and waits until the slot has confirmed everything that the snapshot sees. Then it reads the rows and
// their topics, and compares them. expiry.go decides which rows must have a record, order.go whether records are in order. The bridge can
// run meanwhile. Only a repair publishes anything.
package reconcile

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/ops/survey"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
)

// Options say what is compared, and how.
type Options struct {
	database.DB
	// Repair makes Run publish the outbox rows that are missing from Kafka, unless there are more than MaxRepair of them.
	Repair    bool
	MaxRepair int64
	// Approve, if not nil, makes the repair that of `walferry repair`: it also publishes the rows that may be missing, and whose records may have
	// expired. Approve takes the place of MaxRepair. If it returns an error, nothing is published, and Run returns that error with the result.
	Approve func(survey.Plan) error
	// Report, if not nil, receives one JSON line per mismatch, with its kind, the event id, and the topic, partition and offset.
	Report io.Writer
	// Memory is the approximate number of bytes used to sort outbox rows and Kafka records in memory. The rest spills to temporary files
	// in Dir. An empty Dir means the system's temporary directory.
	Memory int
	Dir    string
	// Timeout limits the wait for the slot to reach the table snapshot's LSN, and each wait for data or acknowledgements from Kafka.
	Timeout time.Duration
	// Say, if not nil, is called with each line of text for the user that is not part of the result.
	Say func(string)
	// Progress, if not nil, is called about once per row or Kafka record, and at the end of each stage. total is 0 if it is unknown.
	Progress func(stage string, done, total int64)
}

// fullRepair reports whether the command is `walferry repair`. `walferry reconcile --repair` publishes only rows that are certainly missing.
func (o *Options) fullRepair() bool { return o.Approve != nil }

// The stage names passed to Options.Progress. Each is printed after a count, as in "120 rows read".
const (
	StageWait    = "KiB of WAL confirmed by the slot"
	StageTables  = "rows read"
	StageTopics  = "records read"
	StageCompare = "rows and records compared"
	StageReport  = "rows read again for the report"
)

// run holds the state of one `walferry reconcile` for one database.
type run struct {
	account
	o          Options
	began      time.Time
	awaitFirst bool // see awaitUpdatesLate
	queries    []table.Query
	rows       []TableResult // the row count and ordering of each outbox table
	conn       *pgx.Conn
	lock       *pgx.Conn // during a repair, holds the advisory lock that excludes other repairs and recoveries
	server     replication.Server

	snapshot     *table.Snapshot
	lsn          event.LSN // the WAL position at which the table snapshot was taken
	taken        time.Time
	reader       broker.Reader
	router       *route.Router
	namer        *delivery.Namer
	sharesIDs    bool            // see database.Settings.SharesIDs
	headers      map[uint64]bool // hashes of the names of the headers that are compared
	comparison   *comparison
	hash         *hasher
	topicNumbers map[string]uint32 // indexes of topics in comparison.topics
	refused      error             // why there is no repair
	history      []snapshot
	changes      *audit.PeriodStates // tells which periods have updated rows; nil without an audit
	outside      Counts              // counts the rows that can never be published or are ignored, and so belong to no topic
	hints        []string
}

// Run compares one database's outbox tables with Kafka. Mismatches are reported in the result, not as an error. If too many rows are
// missing to repair, it returns both the result and an error. Its errors are *bridge.Error.
func Run(ctx context.Context, o Options) (*Result, error) {
	var w *run
	attempt := func(awaitFirst bool) error {
		return table.Retry(func() error {
			w = &run{o: o, began: time.Now(), awaitFirst: awaitFirst, hash: newHasher(), headers: map[uint64]bool{}, topicNumbers: map[string]uint32{}}
			return w.run(ctx)
		})
	}
	err := attempt(false)
	if errors.Is(err, errUpdated) {
		err = attempt(true)
	}
	if err != nil {
		return nil, bridge.Explain(o.Database.Name, err)
	}
	return w.result(), bridge.Explain(o.Database.Name, w.refused)
}

func (w *run) run(ctx context.Context) (err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	if w.o.Repair {
		if w.o.DB, err = survey.WithTotals(ctx, w.o.DB); err != nil {
			return err
		}
	}
	if err := w.o.WithSQL(ctx, func(conn *pgx.Conn) error { return w.o.Resolve(ctx, conn) }); err != nil {
		return err
	}
	if w.queries = w.o.Queries(); len(w.queries) == 0 {
		return hint.Errorf("see databases.outbox", "no outbox table is configured, and logical messages have no rows to compare with topics")
	}
	var columns decode.Columns
	for _, m := range w.o.DecodeConfig().Messages {
		columns = append(columns, m.Members...)
	}
	for _, q := range w.queries {
		columns = append(columns, q.Table.Columns...)
	}
	for _, c := range columns {
		w.compareHeader(c.Header) // even if it is NULL in every row
	}
	cfg := w.o.RouteConfig()
	cfg.PositionHeader = ""
	w.router, w.namer, w.sharesIDs = route.New(cfg), delivery.NewNamer(w.o.DB), w.o.SharesIDs()
	w.comparison = newComparison(w.o.Dir, w.o.Memory, namedHeaders(columns, w.o.Database.Sources())...)
	defer func() { err = errors.Join(err, w.close(ctx)) }()
	return ops.Steps(ctx, w.findLostTopics, w.open, w.waitForSlot, w.openBook, w.awaitUpdatesFirst, w.compareTotals, w.findChanges,
		w.readTables, w.readTopics, w.compare, w.awaitUpdatesLate, w.reportDefects, w.recordResult)
}

// open connects to Postgres and Kafka, and takes a snapshot of the outbox tables. For a repair it also takes the slot's advisory lock.
func (w *run) open(ctx context.Context) (err error) {
	if w.conn, err = w.o.ConnectSQL(ctx); err != nil {
		return err
	}
	if w.server, err = w.o.Source().ReadServer(ctx, w.conn); err == nil && w.o.Repair {
		w.lock, err = ops.LockApart(ctx, w.o.DB)
	}
	if err != nil {
		return err
	}
	resolved := w.o.DB // w.queries must stay those of w.o
	if w.snapshot, err = resolved.OpenTables(ctx); err != nil {
		return err
	}
	var of replication.Server
	err = w.snapshot.With(func(conn *pgx.Conn) (err error) {
		of, err = w.o.Source().ReadServer(ctx, conn)
		return err
	})
	if err != nil {
		return err
	}
	if !of.Same(&w.server) {
		return hint.Errorf("run it again. If the DSN has several hosts, add target_session_attrs=primary, so that only the primary is used",
			"the tables were read from server %s on timeline %d, but the slot from server %s on timeline %d",
			of.SystemID, of.Timeline, w.server.SystemID, w.server.Timeline)
	}
	w.lsn, w.taken = w.snapshot.LSN, time.Now()
	for i, q := range w.queries {
		s := ordering{parks: w.o.Database.Outbox[i].ParkKeys}
		if w.snapshot.Order(q) == table.ByCommit {
			s.slack = commitSlack
		}
		w.comparison.sources = append(w.comparison.sources, s)
	}
	if w.reader, err = w.o.NewReader(ctx, broker.Patience{Timeout: w.o.Timeout}); err == nil && w.reader == nil {
		err = hint.Errorf("`walferry doctor` says what is recorded about the rows", "%s cannot be read back", w.o.Broker.Traits().Name)
	}
	return err
}

// close closes the table snapshot and the Kafka and Postgres connections, and removes the temporary files.
func (w *run) close(ctx context.Context) error {
	w.closeSnapshot(ctx)
	if w.book != nil {
		w.lastValues.Close()
		w.book.Close()
	}
	if w.reader != nil {
		w.reader.Close()
	}
	for _, conn := range []*pgx.Conn{w.conn, w.lock} {
		if conn != nil {
			_ = conn.Close(context.WithoutCancel(ctx)) // no data was written on this connection
		}
	}
	return w.comparison.Close()
}

// closeSnapshot closes the snapshot, so that Postgres can vacuum again.
func (w *run) closeSnapshot(ctx context.Context) {
	if w.snapshot != nil {
		w.snapshot.Close(ctx)
		w.snapshot = nil
	}
}

// readsAgain reports whether mismatches require a second scan of the outbox tables, to repair them or to list them in the report.
func (w *run) readsAgain() bool { return w.o.Repair || w.o.Report != nil }

// progress returns a function that reports the progress of a stage.
func (w *run) progress(stage string) func(done, total int64) {
	if w.o.Progress == nil {
		return func(int64, int64) {}
	}
	w.o.Progress(stage, 0, 0)
	return func(done, total int64) { w.o.Progress(stage, done, total) }
}

// compare finds the missing, duplicated, different and out-of-order events among the outbox rows and Kafka records that were read.
func (w *run) compare(ctx context.Context) error {
	total := int64(0)
	for _, t := range w.comparison.topics {
		total += 2*t.counts.Rows + t.counts.Records // a row may be visited twice: to match it, then to check expiry or order
	}
	report, done := w.progress(StageCompare), int64(0)
	err := w.comparison.finish(w.history, func() error {
		if done++; done%(1<<12) == 0 {
			report(min(done, total-1), total)
			return context.Cause(ctx)
		}
		return nil
	})
	report(total, total)
	return err
}
