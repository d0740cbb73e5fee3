package poll

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Database is a polled database with its tables.
//
// This file connects, takes the lease, and reads the stored progress.
// database_check.go compares that progress with the tables, and
// database_deployment.go compares it with the configuration.
type Database struct {
	config.Poll
	Entry      Entry
	Tables     []Table
	ConnConfig func(context.Context) (pg.Target, error)
	// Store keeps a copy of the progress outside the database, by which a
	// restore is noticed. It may be nil.
	Store     state.Store
	Key       string           // the keys of the values in Store begin with it
	SaveEvery time.Duration    // checkpoint.interval
	Letters   string           // where dead letters are kept; "" if nowhere
	File      func() edit.File // returns the configuration's side of edit.Compare

	timeline pg.Timeline // of the server; zero until readTimeline has found one
}

// Connect opens a connection that may pass a pooler. It has a time limit,
// because a proxy may accept the connection and never answer.
func (d *Database) Connect(ctx context.Context) (*pgx.Conn, error) { return d.connect(ctx, nil) }

// connect is Connect. If rows is not nil, it shortens rows that are too large
// as they arrive.
func (d *Database) connect(ctx context.Context, rows *table.Abridger) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, downstream.OpenTimeout)
	defer cancel()
	cfg, err := d.ConnConfig(ctx)
	if err != nil {
		return nil, err
	}
	if rows != nil {
		cfg = rows.Configure(cfg)
	}
	return cfg.Connect(ctx, pg.Pooled)
}

// Listen opens a connection that gets the notifications of Poll.Notify. It
// refuses a pooler, which would leave the LISTEN to other clients.
func (d *Database) Listen(ctx context.Context) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, downstream.OpenTimeout)
	defer cancel()
	cfg, err := d.ConnConfig(ctx)
	if err != nil {
		return nil, err
	}
	conn, err := cfg.Connect(ctx, pg.Session)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Exec(ctx, "listen "+pg.QuoteIdentifier(d.Notify)); err != nil {
		pg.Disconnect(ctx, conn)
		return nil, err
	}
	return conn, nil
}

// Inspect reads the Catalog of each table. It fails unless the role of conn can
// poll them all without a loss.
func (d *Database) Inspect(ctx context.Context, conn *pgx.Conn) error {
	for i := range d.Tables {
		if err := d.Tables[i].Inspect(ctx, conn); err != nil {
			return err
		}
	}
	return nil
}

// Queries returns a query for each table, which selects its undelivered rows in
// the order of polling. It includes the rows that progress.where holds back.
// Call Inspect and Check first. The answer stays true only while the caller
// holds the lease.
func (d *Database) Queries(p Places) (queries []table.Query) {
	for i := range d.Tables {
		t := &d.Tables[i]
		q := t.Query
		q.Where, q.OrderColumn = t.At(p[t.Name()]).unsent(), t.order()
		queries = append(queries, q)
	}
	return queries
}

// systemID identifies the cluster. Describe the tables first.
func (d *Database) systemID() string { return d.Tables[0].SystemID }

// readTimeline sets d.timeline. Call Inspect first.
func (d *Database) readTimeline(ctx context.Context, conn *pgx.Conn) error {
	id, err := pg.ReadTimelineID(ctx, conn.PgConn())
	d.timeline = pg.Timeline{}
	if id != 0 {
		d.timeline = pg.Timeline{SystemID: d.systemID(), ID: id}
	}
	return err
}

// Values reads all values of the Store, for Check. The result is never nil.
func (d *Database) Values(ctx context.Context) (values state.Values, err error) {
	if d.Store != nil {
		values, err = d.Store.Read(ctx)
	}
	if values == nil {
		values = state.Values{}
	}
	return values, err
}

// progressCopy returns the copy of the progress that the Store has. It is zero
// if it is missing or cannot be read.
func (d *Database) progressCopy(values state.Values) (w progressCopy) {
	if json.Unmarshal(state.ProgressCopyKey.In(values, d.Key), &w) != nil {
		return progressCopy{}
	}
	return w
}

// saveCopy stores a copy of the progress: the ID of the Record, and how often
// it was written.
func (d *Database) saveCopy(ctx context.Context, notes state.Notes, record string, writes int64) error {
	w := progressCopy{Version: 1, Record: record, Writes: writes, SystemID: d.timeline.SystemID, Timeline: d.timeline.ID}
	value, _ := json.Marshal(w) // marshaling strings and numbers cannot fail
	return notes.Put(ctx, state.ProgressCopyKey.Of(d.Key), value)
}

// Acquire takes the lease if it is free, has expired, or is that of the same
// holder. Otherwise it fails with ErrHeld or ErrSwitched. holder must be unique
// to the process.
func (d *Database) Acquire(ctx context.Context, conn *pgx.Conn, holder string) (*Lease, error) {
	return d.take(ctx, conn, holder, "switched is null and (expires <= clock_timestamp() or holder = "+literal(holder)+")")
}

// Seize takes the lease from any holder, also after Fence. What that holder has
// published and not stored is published again.
func (d *Database) Seize(ctx context.Context, conn *pgx.Conn, holder string) (*Lease, error) {
	return d.take(ctx, conn, holder, "true")
}

// take takes the lease if its row meets an SQL condition. The new epoch is at
// least the present time in microseconds, so that no epoch is used again after
// a restore.
func (d *Database) take(ctx context.Context, conn *pgx.Conn, holder, condition string) (*Lease, error) {
	rows, err := run(ctx, conn, writing+fmt.Sprintf(`with taken as (
			update walferry_poll.pollers set epoch = greatest(epoch + 1, extract(epoch from now()) * 1000000), holder = %s, expires = %s
			where name = %s and version = %d and %s returning *),
		noted as (insert into walferry_poll.running select name, epoch, pg_postmaster_start_time() from taken
			on conflict (name) do update set epoch = excluded.epoch, server_started = excluded.server_started)
		select to_jsonb(taken) from taken`, literal(holder), d.expires(), literal(d.Entry.Name), version, condition))
	if err != nil {
		return nil, d.Entry.explain(conn, err)
	}
	if len(rows) == 0 {
		r, err := d.Entry.Read(ctx, conn)
		return nil, cmp.Or(err, r.Ended(), ErrHeld)
	}
	l := &Lease{db: d}
	l.Record, err = parseRecord(rows[0][0])
	return l, err
}

// expires returns an SQL expression for the end of a lease that begins now.
func (d *Database) expires() string {
	return fmt.Sprintf("clock_timestamp() + interval '%d ms'", d.Lease.Milliseconds())
}

// TakeOver is Acquire, but asks the holder to stop. It waits until the holder
// has stopped, or its lease has expired. It calls asks with the name of each
// holder that it asks.
func (d *Database) TakeOver(ctx context.Context, conn *pgx.Conn, holder string, asks func(holder string)) (*Lease, error) {
	for {
		l, err := d.Acquire(ctx, conn, holder)
		if !errors.Is(err, ErrHeld) {
			return l, err
		}
		rows, err := run(ctx, conn, writing+fmt.Sprintf(`update walferry_poll.pollers set holder = holder || %s
			where name = %s and expires > clock_timestamp() and strpos(holder, %[1]s) = 0 returning holder`, literal(asked), literal(d.Entry.Name)))
		if err != nil {
			return nil, d.Entry.explain(conn, err)
		}
		if len(rows) > 0 {
			asks(strings.TrimSuffix(string(rows[0][0]), asked))
		}
		if err := sleep(ctx, askEvery, nil); err != nil {
			return nil, err
		}
	}
}

// Backlog returns the database's Record, and whether any row is not delivered.
// It needs no lease.
func (d *Database) Backlog(ctx context.Context, conn *pgx.Conn) (r Record, waits bool, err error) {
	if r, err = d.Entry.Read(ctx, conn); err != nil {
		return r, false, err
	}
	for i := range d.Tables {
		t := &d.Tables[i]
		if p := r.Places[t.Name()]; t.OID == 0 || !p.covers(t.Parts) {
			if err := t.refresh(ctx, conn); err != nil {
				return r, false, err
			}
		}
		d.follow(r.Places)
		// This read advances no progress, so it needs no table.Lock. If a
		// rewrite hides the rows, the next read finds them.
		rows, err := run(ctx, conn, also(reading, toLocalZone, searchpath.OfRoleCall(conn))+"select "+t.At(r.Places[t.Name()]).anyPending())
		if err != nil {
			return r, false, t.explainRead(ctx, conn, err)
		}
		if isTrue(rows[0][0]) {
			return r, true, nil
		}
	}
	return r, false, nil
}

// behind returns a table that still has a pending row which a snapshot may see,
// or nil.
func (d *Database) behind(ctx context.Context, conn *pgx.Conn, p Places, snapshot string) (*Table, error) {
	d.follow(p)
	_, next, _ := table.SnapshotLimits(snapshot)
	for i := range d.Tables {
		t := &d.Tables[i]
		seen := fmt.Sprintf("%s < %d", xmin(), next)
		if !t.Progress.Marks() {
			seen = t.xid().visible(literal(snapshot))
		}
		place := p[t.Name()]
		rows, err := t.query(ctx, conn, localZone, fmt.Sprintf("select from %s where %s and %s limit 1", t.from(), t.At(place.simplified(t.Parts)).Pending(), seen))
		if err != nil {
			return nil, t.explain(conn, err)
		}
		if len(rows) > 0 {
			return t, nil
		}
	}
	return nil, nil
}

// ProofOf returns what tells the delivered rows of each table from the others.
// The tables must be described, and r must have passed Check.
func (d *Database) ProofOf(r *Record, values state.Values) source.Proof {
	rows := &source.RowProof{Doubted: r.Doubt != "", Tables: map[string]source.TableProof{}}
	ofEvents, _, _ := strings.Cut(r.Doubt, "/") // see doubtParts
	rows.Lost = ofEvents != ""
	for i := range d.Tables {
		t := &d.Tables[i]
		rows.ID, rows.SystemID = r.ID+"/"+t.SystemID+r.Doubt, t.SystemID
		rows.Tables[t.Name()] = source.TableProof{OID: t.OID, Class: t.At(r.Places[t.Name()]).Class(), Marks: t.Progress.Marks(), HoldsBack: t.holdsBack}
	}
	return source.Proof{Values: values, Rows: rows, Polled: true}
}
