package poll

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// GapError reports that the stored progress may not be that of this database's rows.
type GapError struct{ Reason, Hint string }

func (e *GapError) Error() string { return e.Reason }

// WitnessKey follows Database.Key in the key of the witness.
const WitnessKey = "/poll/1"

// witness is a copy of how far the Record has come. It is written after the record, so it is ahead only if Postgres has lost commits.
type witness struct {
	Version int    `json:"version"`
	Record  string `json:"record"`
	Writes  int64  `json:"writes"`
}

// witness returns the stored witness. One that is missing or cannot be read is zero.
func (d *Database) witness(values state.Values) (w witness) {
	if json.Unmarshal(values[d.Key+WitnessKey], &w) != nil {
		return witness{}
	}
	return w
}

// Witnessed returns the ID of the Record that the values of the Store are about.
func (d *Database) Witnessed(values state.Values) string {
	return cmp.Or(d.witness(values).Record, "unknown")
}

func (d *Database) testify(ctx context.Context, notes state.Notes, record string, writes int64) error {
	value, _ := json.Marshal(witness{1, record, writes}) // marshaling strings and numbers cannot fail
	return notes.Put(ctx, d.Key+WitnessKey, value)
}

const ifCopy = "if this is a copy and the original is in use, give this one a `name` of its own. Otherwise "

// Check fails with a *GapError if the database was restored or moved. values are those of the Store: read them before r, or hold the lease.
// Call Inspect first. In r, a table that was renamed gets its new name.
func (d *Database) Check(r *Record, values state.Values) error {
	d.followRenames(r.Progress)
	for i := range d.Tables {
		if t := &d.Tables[i]; t.moved(r.Progress[t.Name()]) {
			return &GapError{
				Reason: "table " + t.SQLName() + " was restored, replaced or moved to another cluster since its progress was stored: its transaction IDs may mean something else",
				Hint: ifCopy + "polling needs no `walferry recover`: `walferry init --accept-gap` keeps what is delivered and publishes the rest. " +
					"It needs UPDATE on the table, or --admin-dsn. Rows that were not copied are lost",
			}
		}
	}
	const accept = ifCopy + "polling needs no `walferry recover`: `walferry run --accept-gap` publishes all rows that this server has as not delivered. " +
		"Consumers may have events that it has lost, and may see their ids again"
	switch w := d.witness(values); {
	case w.Record == "":
	case w.Record != r.ID:
		return &GapError{d.Store.Place() + " knows another progress than this database has: it is another database, or schema walferry_poll was created again", accept}
	case w.Writes > r.Writes:
		return &GapError{"the progress in Postgres is older than its witness in " + d.Store.Place() + ": the server was restored, is a clone, or has lost commits in a failover", accept}
	}
	return nil
}

// followRenames gives a table the snapshot that it had under another name. Without it, all of its rows would be published again.
func (d *Database) followRenames(progress Progress) {
	before := maps.Clone(progress)
	for was, p := range before {
		for i := range d.Tables {
			t := &d.Tables[i]
			if _, known := before[t.Name()]; !known && p.SystemID != "" && p.SystemID == t.SystemID && p.OID == t.OID {
				progress[t.Name()] = p
				delete(progress, was)
			}
		}
	}
}

func (t *Table) moved(p Place) bool {
	return !t.Progress.Marks() && (t.future || p.SystemID != "" && (p.SystemID != t.SystemID || p.OID != t.OID))
}

// Begin is Check and Claim. If accept is true, it mends a gap, so that Check passes, and returns that gap.
func (l *Lease) Begin(ctx context.Context, conn *pgx.Conn, values state.Values, accept bool) (accepted *GapError, err error) {
	if gap, ok := errors.AsType[*GapError](l.db.Check(&l.Record, values)); ok {
		if err := l.Renew(ctx, conn); err != nil || !accept { // if we were frozen, the witness may be that of a successor
			return nil, cmp.Or(err, error(gap))
		}
		if err := l.accept(ctx, conn, values); err != nil {
			return nil, err
		}
		accepted = gap
	}
	if err := l.Claim(ctx, conn); err != nil || accepted == nil && l.db.witness(values).Record != "" {
		return accepted, err
	}
	return accepted, l.testify(ctx)
}

// acceptedWrites is how far accept advances Record.Writes, so that no process of the lost history can write a higher witness.
const acceptedWrites = 1 << 32

// accept makes the progress that of this database. For a table that has moved, conn needs UPDATE on it.
func (l *Lease) accept(ctx context.Context, conn *pgx.Conn, values state.Values) error {
	d := l.db
	for i := range d.Tables {
		if t := &d.Tables[i]; t.moved(l.Progress[t.Name()]) {
			if err := l.restamp(ctx, conn, t); err != nil {
				return err
			}
		}
	}
	l.Writes = max(l.Writes, d.witness(values).Writes) + acceptedWrites
	return l.Save(ctx, conn)
}

// testify writes the witness, if there is a Store.
func (l *Lease) testify(ctx context.Context) error {
	d := l.db
	if d.Store == nil {
		return nil
	}
	notes, err := d.Store.Notes()
	if err != nil {
		return err
	}
	defer notes.Close()
	return d.testify(ctx, notes, l.ID, l.Writes)
}

// restamp translates the progress of a table into this cluster's transaction IDs. While nobody can write to it, the present snapshot becomes
// the progress. Rows that are not delivered get an ID after that, and the others one before it.
//
// A row that was written here may have any ID, but its order column is above those of all delivered rows. If the table is a new one, whose sequence
// began again, the row's ID is that of its writer.
func (l *Lease) restamp(ctx context.Context, conn *pgx.Conn, t *Table) error {
	p, xid := l.Progress[t.Name()], column(t.Progress.Column)
	pending := fmt.Sprintf("(%s or %s > %d or %t and %s::xid = t.xmin)", t.Pending(p), column(t.order()), p.High, p.OID != t.OID, xid)
	const before = "current_setting('walferry.before')"
	_, err := run(ctx, conn, writing+fmt.Sprintf(`set local lock_timeout = '10s'; lock %s in exclusive mode;
		select set_config('walferry.before', pg_current_snapshot()::text, true);
		update %s set %s = case when %s then pg_current_xact_id() else '1' end where %[4]s or not %s;`,
		t.SQLName(), t.from(), replication.QuoteIdentifier(t.Progress.Column), pending, t.visible(before+"::pg_snapshot"))+
		l.update(fmt.Sprintf("progress = progress || jsonb_build_object(%s, jsonb_build_object('system_id', %s, 'oid', %d, 'done', %s, 'skipped', %d, 'high', %s))",
			literal(t.Name()), literal(t.SystemID), t.OID, before, p.Skipped, fmt.Sprintf("least(%d, (select max(%s) from %s))", p.High, column(t.order()), t.from()))))
	if sqlState(err) == insufficientPrivilege {
		return hint.Errorf("run `walferry init` with the same flags and --admin-dsn", "the role may not update table %s, whose rows need this cluster's transaction IDs", t.SQLName())
	}
	if err != nil {
		return t.explain(conn, err)
	}
	r, err := l.db.Read(ctx, conn)
	l.Progress = r.Progress
	return err
}

// Claim stores which tables are polled, and how. It fails if another name marks the rows of one: each would publish some of them.
// Call Check first.
func (l *Lease) Claim(ctx context.Context, conn *pgx.Conn) error {
	progress := maps.Clone(l.Progress)
	for name, p := range progress {
		p.Polled, p.Marked = false, false
		progress[name] = p
	}
	for i := range l.db.Tables {
		t := &l.db.Tables[i]
		p := progress[t.Name()]
		if p.Polled, p.Marked = true, t.Progress.Marks(); !p.Marked {
			p.SystemID, p.OID = t.SystemID, t.OID
		} else if rows, err := run(ctx, conn, fmt.Sprintf("select name from walferry_poll.pollers where name <> %s and switched is null and progress -> %s ? 'marked'",
			literal(l.db.Name), literal(t.Name()))); err != nil || len(rows) > 0 {
			return cmp.Or(l.db.explain(conn, err), sharedError(t, rows))
		}
		progress[t.Name()] = p
	}
	l.Progress = progress
	return l.Save(ctx, conn)
}

func sharedError(t *Table, rows [][][]byte) error {
	if len(rows) == 0 {
		return nil
	}
	return hint.Errorf("use that name. If it is not in use any more, run `walferry drop` with its configuration",
		"the rows of table %s are marked by a walferry with the name %s: each would publish only some of them", t.SQLName(), rows[0][0])
}

// SkipOlder makes the present rows of tables without progress count as delivered, if progress is kept by snapshot. Call Claim after it.
func (l *Lease) SkipOlder(ctx context.Context, conn *pgx.Conn) error {
	for i := range l.db.Tables {
		t := &l.db.Tables[i]
		p := l.Progress[t.Name()]
		if t.Progress.Marks() || p.SystemID != "" {
			continue
		}
		err := conn.QueryRow(ctx, fmt.Sprintf("select pg_current_snapshot()::text, coalesce(max(%s), 0) from %s", column(t.order()), t.from())).Scan(&p.Done, &p.High)
		if err != nil {
			return t.explain(conn, err)
		}
		p.Skipped = p.High
		l.Progress[t.Name()] = p
	}
	return nil
}
