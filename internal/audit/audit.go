package audit

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/state"
)

// Options say what an Audit compares, and how it reaches the servers.
type Options struct {
	Tables []*Table
	Skips  bool // the source leaves some rows out on purpose

	Store state.Store
	Key   string // of the checkpoint
	// Counts returns the totals of the source. If passed is true, it first waits until they have each row that a read
	// of the tables has found so far.
	Counts func(ctx context.Context, passed bool) (Counts, error)

	Conn    *pgx.Conn                                // reads the tables
	Connect func(context.Context) (*pgx.Conn, error) // for the lock, and for table.GivingWay
	Pooled  bool                                     // connections may pass a pooler in transaction mode
	Timeout time.Duration                            // limits the wait for the lock

	// Background is for a running bridge: it reads slowly, and gives way to commands.
	Background bool
	// Rests, if not nil, adds up the rests between the steps of a slow read.
	Rests *wait.Rests
	// NeedsIndex leaves out a table that could only be read in one snapshot.
	NeedsIndex bool
	// Progress, if not nil, gets the number of rows that the comparisons have read. The total is 0, for unknown.
	Progress func(stage string, done, total int64)
}

// Audit compares the tables of a database with their totals, and keeps the corrections. An advisory lock ensures that a
// database has only one Audit at a time. Its results are in memory until Save stores them.
type Audit struct {
	options Options
	lock    *lock
	// values is a copy of the stored values. Save updates it, and writes only what differs.
	values state.Values
	// stored has the corrections as they were loaded, without those that assignCorrections has found by OID.
	stored map[Key]*Totals
	// damaged is the stored value of the corrections if it cannot be parsed, and nil otherwise. Save keeps it under
	// another key.
	damaged []byte
	// counts are the totals as the source has last reported them.
	counts Counts
	// now is when the Audit began, by Postgres' clock.
	now time.Time
	// began is the same moment by the clock of this process.
	began time.Time
	// current is true if the last comparison was asked for the present of each table.
	current bool
	pass    pass
	// rowsRead counts the rows of all scans.
	rowsRead int64
	// results has an entry for each of Options.Tables, in that order.
	results []*Result
}

// Result is what an Audit has found out about one table.
type Result struct {
	scanner
	// Obstacle, if not nil, says why the table cannot be compared.
	Obstacle *Obstacle
	// Err, if not nil, says why the comparison has failed. Another attempt may succeed.
	Err error
	// Dropped says that the table was a match, and is gone. Err is then set, but is no Failure.
	Dropped bool

	key Key
	// corrections says which totals, Basis and age column the corrections belong to. It is never nil. Its periods are
	// outdated after loading: the present ones are in checks.
	corrections *Totals
	// checks is the last successful comparison. Before that, it has the stored corrections, with no period scanned.
	checks periodChecks
	// scanned has the ages that this comparison has read. It is empty if there was none.
	scanned Span
	// scanning is how long the table was read.
	scanning time.Duration
	// removed has the rows that Subtract was given. Save takes them out of the corrections.
	removed periods
}

// storedCorrections is the stored form of the corrections of all tables.
type storedCorrections struct {
	Version int    `json:"version"`
	Tables  []byte `json:"tables"`
}

// InUse reports whether the stored values of a database have anything of an audit.
func InUse(values state.Values, key string) bool {
	return state.TotalsKey.In(values, key) != nil || state.CorrectionsKey.In(values, key) != nil
}

// With waits until no other Audit of the database exists, and calls do with a new one. Its context ends if it must give
// way.
func With(ctx context.Context, o Options, do func(context.Context, *Audit) error) error {
	l, held, err := takeLock(ctx, o)
	if err != nil {
		return err
	}
	defer l.release(ctx)
	a := &Audit{options: o, lock: l}
	if err = a.load(held); err == nil {
		err = do(held, a)
	}
	if err != nil {
		return cmp.Or(context.Cause(held), err)
	}
	return nil
}

// Results returns a Result for each of Options.Tables.
func (a *Audit) Results() []*Result { return a.results }

func (a *Audit) countRow() {
	a.rowsRead++
	if a.options.Progress != nil {
		a.options.Progress("rows compared with their checksums", a.rowsRead, 0)
	}
}

// clock returns the present by Postgres' clock.
func (a *Audit) clock() time.Time { return a.now.Add(time.Since(a.began)) }

func (a *Audit) load(ctx context.Context) error {
	values, err := a.options.Store.Read(ctx)
	if err != nil {
		return err
	}
	a.values = maps.Collect(maps.All(values))
	if value := state.CorrectionsKey.In(a.values, a.options.Key); value != nil {
		a.stored = parseCorrections(value)
		if a.stored == nil {
			a.damaged = value
		}
	}
	if a.counts, err = a.options.Counts(ctx, false); err != nil {
		return err
	}
	if err := a.options.Conn.QueryRow(ctx, "/* walferry:now */ select to_json(now())").Scan(&a.now); err != nil {
		return fmt.Errorf("read the server's clock: %w", err)
	}
	a.began = time.Now()
	a.pass = parsePass(state.PassKey.In(a.values, a.options.Key))
	for _, t := range a.options.Tables {
		r := &Result{
			key: KeyOf(t.String()),
			scanner: scanner{
				Table:   t,
				conn:    a.options.Conn,
				connect: a.options.Connect,
				paced:   a.options.Background,
				rests:   a.options.Rests,
				limit:   4 * periodsEach(len(a.options.Tables)),
			},
		}
		if r.catalog, err = t.describe(ctx, a.options.Conn); err != nil {
			return err
		}
		a.results = append(a.results, r)
	}
	a.assignCorrections()
	return nil
}

// assignCorrections moves the stored corrections to the results. They follow a table that is renamed, and else its
// name.
func (a *Audit) assignCorrections() {
	byOID := map[uint32]Key{}
	for key, c := range a.stored {
		byOID[c.oid] = key
	}
	for _, r := range a.results {
		if key, ok := byOID[r.catalog.OID]; ok && r.catalog.OID != 0 {
			r.corrections = a.stored[key]
			delete(a.stored, key)
		}
	}
	for _, r := range a.results {
		if r.corrections == nil {
			r.corrections = a.stored[r.key]
		}
		if r.corrections == nil {
			r.corrections = &Totals{}
		}
		r.checks = unscannedChecks(r.corrections.periods)
	}
}

// Save stores the corrections, the Report, and the position of the pass.
func (a *Audit) Save(ctx context.Context) error {
	if err := a.lock.check(ctx); err != nil {
		return err
	}
	notes, err := a.options.Store.Notes()
	if err != nil {
		return err
	}
	defer notes.Close()
	put := func(key state.Key, value []byte) {
		if err == nil && !bytes.Equal(value, key.In(a.values, a.options.Key)) {
			err = notes.Put(ctx, key.Of(a.options.Key), value)
			a.values[key.Of(a.options.Key)] = value
		}
	}
	if a.damaged != nil {
		put(state.AsideKey(a.damaged), a.damaged)
	}
	stored := storedCorrections{Version: version, Tables: encodeTables(a.allCorrections())}
	corrections, _ := json.Marshal(stored) // marshaling bytes and numbers cannot fail
	put(state.CorrectionsKey, corrections)
	put(state.AuditKey, a.Report().encode())
	a.noteCompared()
	put(state.PassKey, a.pass.encode()) // last, so that a slice is repeated unless its alarms are stored
	if err != nil {
		return fmt.Errorf("store the result of the audit: %w", err)
	}
	return nil
}

// allCorrections returns what Save stores. A table that this configuration lacks keeps its corrections while the bridge
// counts it, or while it has an alarm or a suspicion.
func (a *Audit) allCorrections() map[Key]*Totals {
	all := map[Key]*Totals{}
	for key, c := range a.stored {
		if a.counts.Totals[key] != nil || slices.ContainsFunc(c.periods, period.unresolved) {
			all[key] = c
		}
	}
	for _, r := range a.results {
		c := *r.corrections
		if !r.lostName() {
			c.oid = r.catalog.OID
		}
		c.periods = r.checks.corrections()
		for _, p := range r.removed {
			c.periods.add(period{Span: p.Span, sum: sum{}.minus(p.sum)})
		}
		if c.id != 0 { // otherwise the table never had totals
			all[r.key] = &c
		}
	}
	shrinkAll(all)
	return all
}
