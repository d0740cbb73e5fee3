// Package prune removes old rows from outbox tables, but only those that delivery.Decide releases.
//
// It takes a transaction snapshot, and waits until the slot has confirmed all WAL before it. Transactions below the
// snapshot's xmin had ended by then, so the bridge has passed them. A row's age proves nothing: a row with an old ID
// may have been committed a moment ago.
//
// With the audit, it then compares the old rows with their totals: see audit.go. judge.go collects the facts about each
// row. partition.go finds the partitions whose rows may all be deleted, and drop.go drops them. delete.go deletes single
// rows, which steps.go finds. In a running bridge, postpone.go first exempts a partition that can soon be dropped.
// dependents.go finds the views and foreign keys that restrict all this, and package cascades guards each statement.
//
// release.go tells other readers of a table which transactions they may delete. Only a running bridge does that, at
// intervals. The command does not.
package prune

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/cascades"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Options say which rows are removed. If Admin is set, that role removes them.
type Options struct {
	DB      database.DB
	Keep    time.Duration // younger rows stay, by Postgres' clock
	DryRun  bool          // count, and change nothing
	Timeout time.Duration // limits the wait for the bridge
	Say     func(string)  // gets each line for the user
	Pruned  func(Result)  // if not nil, gets the result of each table
	// Background is for a running bridge: it rests between its steps, gives way to writers and to commands, and waits
	// for a partition that expires soon.
	Background bool
	// Rests, if not nil, adds up the rests of a run in the background.
	Rests *wait.Rests
	// Progress, if not nil, gets the number of rows that the present stage has read. The total is 0, for unknown.
	Progress func(stage string, done, total int64)
}

// Run prunes the outbox tables of one database, and then its closed dead letters. If it is interrupted, it can be run
// again. Its errors are *bridge.Error.
func Run(ctx context.Context, o Options) error {
	if len(o.DB.Database.Outbox)+len(o.DB.Database.Patterns) == 0 {
		if !o.Background {
			o.Say("no outbox table is configured, so there are no rows to prune")
		}
		return bridge.Explain(o.DB.Database.Name, o.purgeLetters(ctx, time.Now().Add(-o.Keep), false))
	}
	return bridge.Explain(o.DB.Database.Name, o.DB.PG.With(ctx, func(own *pgx.Conn) error {
		if _, err := o.DB.Resolve(ctx, own); err != nil {
			return err
		}
		p, err := o.begin(ctx, own)
		if err != nil {
			return err
		}
		defer p.close(ctx)
		err = p.prune(ctx)
		if ctx.Err() != nil || errors.Is(err, audit.ErrGaveWay) {
			return err
		}
		return errors.Join(err, p.purgeLetters(ctx, p.cutoff, true))
	}))
}

// pass is what one call of Run or Release knows before it reads a row.
type pass struct {
	Options

	// own has walferry's role, and belongs to the caller of begin.
	own *pgx.Conn

	// conn reads and deletes the rows. It has the role of Admin if that is set, and reaches the same server as own.
	conn *pgx.Conn

	// systemID identifies the cluster. The release of another reader counts only for this cluster.
	systemID string

	serverVersion int

	// horizon is a transaction ID. All transactions below it have ended, and the proof of delivery was read afterwards.
	// No row of a later transaction is deleted.
	horizon uint64

	// cutoff is the time before which a row is old, by the server's clock.
	cutoff time.Time

	// audited says that there may be totals or alarms, even if the audit is off now.
	audited bool

	judge *judge

	// checked counts the rows that were read to decide whether they stay.
	checked int64
}

func (p *pass) countChecked(rows int64) {
	p.checked += rows
	if p.Progress != nil {
		p.Progress("rows checked for deletion", p.checked, 0)
	}
}

// begin waits for the bridge, and collects what is recorded about the rows. Resolve the patterns of o first.
func (o Options) begin(ctx context.Context, own *pgx.Conn) (_ *pass, err error) {
	server, err := o.DB.Source().ReadServer(ctx, own)
	if err != nil {
		return nil, err
	}
	now, proof, err := o.DB.Source().AwaitProof(ctx, own, o.wait("prune"), false)
	if err = cmp.Or(err, proof.Err()); err != nil {
		return nil, err
	}
	horizon, _, _ := table.SnapshotLimits(now.Snapshot)
	audited := resend.Audited(o.DB, proof.Values)
	evidence, err := delivery.Open(ctx, o.DB, delivery.StreakOf(o.DB, proof))
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			evidence.Close()
		}
	}()
	if _, err := evidence.AwaitUpdates(ctx, o.DB, o.Say); err != nil {
		return nil, err
	}
	for _, line := range evidence.DescribeLoss() {
		o.Say(line)
	}
	conn, err := o.connect(ctx, server.Database)
	if err != nil {
		return nil, err
	}
	clock, err := o.readClock(ctx, conn, server)
	if err != nil {
		pg.Disconnect(ctx, conn)
		return nil, err
	}
	return &pass{
		Options:       o,
		own:           own,
		conn:          conn,
		systemID:      server.SystemID,
		serverVersion: server.Version,
		horizon:       horizon,
		cutoff:        clock.Add(-o.Keep),
		audited:       audited,
		judge:         &judge{Evidence: evidence},
	}, nil
}

// connect opens the connection that reads and deletes the rows.
func (o Options) connect(ctx context.Context, databaseName string) (*pgx.Conn, error) {
	if o.DB.Admin == nil {
		return o.DB.PG.Connect(ctx)
	}
	cfg := o.DB.Admin.Copy()
	cfg.Database = databaseName
	return o.DB.PG.ConnectAs(ctx, cfg)
}

// readClock returns the time of a server. It fails if conn has reached another server, whose rows the proof is not
// about.
func (o Options) readClock(ctx context.Context, conn *pgx.Conn, server replication.Server) (now time.Time, _ error) {
	reached, err := o.DB.Source().ReadServer(ctx, conn)
	if err != nil {
		return now, err
	}
	if !reached.Same(&server) {
		return now, hint.Errorf("make sure that all DSNs lead to the primary, and run it again",
			"the tables and the slot were reached on different servers")
	}
	if err := conn.QueryRow(ctx, `/* walferry:now */ select to_json(now())`).Scan(&now); err != nil {
		return now, fmt.Errorf("read the server's clock: %w", err)
	}
	return now, nil
}

func (p *pass) close(ctx context.Context) {
	pg.Disconnect(ctx, p.conn)
	p.judge.close()
}

// prune removes the old rows that neither this database nor another reader needs.
func (p *pass) prune(ctx context.Context) error {
	list, err := readers.ReadWithSigns(ctx, p.own, p.DB.Settings)
	if err != nil {
		return err
	}
	list.Expect(p.DB.Neighbours())
	tables := p.newPruners(list)
	for _, t := range tables {
		t.failure = p.findOld(ctx, t)
	}
	old := func(t *pruner) audit.Span { return audit.Until(t.cutoff) }
	return p.withTables(ctx, tables, old, p.remove)
}

// remove prunes the tables. If a table fails, it continues with the others.
func (p *pass) remove(ctx context.Context, tables []*pruner) (err error) {
	if err := p.judge.holdKeys(ctx, p.DB, tables); err != nil {
		return err
	}
	allDelivered := p.allDelivered(tables)
	for _, t := range tables {
		if t.skipped(ctx) { // another table may have its name now
			continue
		}
		p.countChecked(0) // the comparison has ended
		t.allDelivered = allDelivered
		failed := t.prune(ctx)
		rowsStay := t.kept != kept{} || t.notDeleted > 0 || t.busy > 0
		eventful := t.deleted > 0 || t.dropped > 0 || t.truncated > 0 || rowsStay
		commandSucceeded := failed == nil && !p.Background
		if eventful || commandSucceeded {
			result := t.result(ctx)
			p.Say(t.summary(result))
			if p.Pruned != nil {
				p.Pruned(result)
			}
		}
		err = errors.Join(err, t.explain(ctx, failed))
		if t.conn.IsClosed() || ctx.Err() != nil {
			break
		}
	}
	return err
}

// withTables compares the rows of some ages with their totals, and calls use. tables is the result of newPruners.
// Afterwards it stores the totals without the rows that use has removed.
func (p *pass) withTables(ctx context.Context, tables []*pruner, ages func(*pruner) audit.Span, use func(context.Context, []*pruner) error) error {
	if !p.audited || len(tables) == 0 {
		return use(ctx, tables)
	}
	options := database.AuditOptions(p.DB, p.own, p.wait("prune"))
	options.Conn = p.conn
	options.Background = p.Background
	options.Rests = p.Rests
	return audit.With(ctx, options, func(ctx context.Context, a *audit.Audit) error {
		agesOf := func(r *audit.Result) audit.Span { return ages(tables[slices.Index(a.Results(), r)]) }
		if err := a.CompareEach(ctx, agesOf); err != nil {
			return err
		}
		for i, result := range a.Results() {
			tables[i].audit = result
			if result.Obstacle != nil && p.DB.Database.Audit && result.Match.Incomplete == nil {
				p.Say(result.Obstacle.String())
			}
		}
		err := use(ctx, tables)
		if p.DryRun {
			return err
		}
		saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
		defer cancel()
		if err := a.Save(saving); err != nil {
			p.Say(fmt.Sprintf("the periods of the deleted rows become unknown to the audit: %v", err))
		}
		return err
	})
}

// allDelivered reports whether this database needs none of the rows that the bridge has passed, so that none has to be
// read. It asks about all tables, because an unsent row of one may hold the rows of its key in another.
func (p *pass) allDelivered(tables []*pruner) bool {
	allStreamed := !slices.ContainsFunc(tables, func(t *pruner) bool { return !t.allStreamed() })
	noneWithheld := p.judge.Open == 0 && !p.judge.LeftOutRows.Holds()
	return allStreamed && noneWithheld
}

// partitionWait returns how long old rows wait for their partition to expire, and then for a run that can lock it.
//
// A command does not wait. Nor does a table that polling marks: its UPDATE locks all partitions, so the drop of a full
// one would usually have to give way.
func (p *pass) partitionWait(outbox config.Outbox) time.Duration {
	if !p.Background || outbox.Progress.Marks() {
		return 0
	}
	return min(p.Keep, longestWait)
}

// release tells the other readers which rows this database still needs. parts has the OIDs of each shared table and its
// partitions.
func (p *pass) release(ctx context.Context, tables []*pruner, list *readers.List, parts map[string][]uint32) (err error) {
	if err := p.judge.holdKeys(ctx, p.DB, tables); err != nil {
		return err
	}
	needsNoRow := !p.audited && p.allDelivered(tables)
	for _, t := range tables {
		oids, shared := parts[t.outbox.Table]
		if !shared || t.skipped(ctx) {
			continue
		}
		r := readers.Release{SystemID: p.systemID, Parts: oids, Passed: p.horizon}
		failed := t.match.Incomplete
		if !needsNoRow {
			failed = t.findNeeded(ctx, &r)
		}
		// A slot can publish a table that its role may not read. The rows are then released only if none can be needed.
		allDelivered := t.allStreamed() && t.judge.Open == 0
		releasesUnread := readers.LacksRight(failed) && allDelivered
		if failed == nil || releasesUnread {
			failed = list.Report(ctx, p.own, t.outbox.Table, r)
		}
		err = errors.Join(err, t.explain(ctx, failed))
	}
	return err
}

// newPruners returns a pruner for each outbox table. If list is nil, they disregard other readers, and must remove
// nothing.
func (p *pass) newPruners(list *readers.List) (tables []*pruner) {
	guard := cascades.NewGuard(p.DB.Settings)
	for _, outbox := range p.DB.Database.Outbox {
		tables = append(tables, p.newPruner(outbox, guard, list))
	}
	return tables
}

func (p *pass) newPruner(outbox config.Outbox, guard cascades.Guard, list *readers.List) *pruner {
	t := &pruner{
		conn:         p.conn,
		connect:      p.DB.PG.Connect,
		judge:        p.judge,
		guard:        guard,
		outbox:       outbox,
		match:        p.DB.Matches[outbox.Table],
		dryRun:       p.DryRun,
		background:   p.Background,
		rests:        p.Rests,
		checked:      p.countChecked,
		name:         pgx.Identifier(strings.SplitN(outbox.Table, ".", 2)).Sanitize(),
		present:      database.AgeOf(outbox, p.cutoff.Add(p.Keep)).Limit,
		belowHorizon: belowSQL(p.horizon),
		patience:     patienceOfWriters(p.serverVersion),
	}
	p.setCutoffs(t)
	if list != nil {
		t.others = newSharing(list, p.own, outbox.Table, p.systemID)
	}
	return t
}

// findOld decides which rows of a table are old enough to be removed.
func (p *pass) findOld(ctx context.Context, t *pruner) error {
	if column := t.outbox.TimeColumn; column != "" {
		const sql = `/* walferry:agetype */ select coalesce((select ` + database.AgeTypeSQL + `
			from pg_catalog.pg_attribute join pg_catalog.pg_type t on t.oid = atttypid where attrelid = to_regclass($1) and attname = $2::text), '')`
		if err := t.conn.QueryRow(ctx, sql, t.name, column).Scan(&t.ageType); err != nil {
			return fmt.Errorf("look up the type of column %q: %w", column, err)
		}
		p.setCutoffs(t)
	}
	return t.postpone(ctx, p.cutoff, p.partitionWait(t.outbox))
}

// setCutoffs gives a table the cutoff of the pass, as the type of its age requires.
func (p *pass) setCutoffs(t *pruner) {
	t.expired = p.cutoff
	t.overdue = p.cutoff.Add(-p.partitionWait(t.outbox))
	t.setCutoff(t.ageType.LowestAge(p.cutoff))
}
