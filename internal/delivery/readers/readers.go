// Package readers keeps the list of the walferry deployments that read each outbox table, and of the rows that they have released. It is a table in
// Postgres, because readers may have different stores. See docs/adr/0019.
//
// Its traps:
//   - A dump copies the table to a cluster with other transaction IDs. So a report counts only in the cluster that it names.
//   - A table may be renamed or replaced while a reader is stopped. So an entry has the name and the relation, and either makes it a reader.
//   - Judging and deleting rows take minutes, and a reader may withdraw its release meanwhile. So both compare Entry.Withdrawals before they commit.
//   - A reader may be gone without `walferry drop`. It holds rows all the same, and the message says how to remove it.
package readers

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/source"
)

// version is that of an Entry.
const version = 1

// What a reader that is not registered is told.
const (
	WhyRegister   = "this walferry is not registered as a reader of its tables, so another one may delete rows before it has sent them"
	HowToRegister = "run `walferry init --admin-dsn ADMIN_DSN`, or the SQL of `walferry init --print`"
)

// Entry says that a reader reads a table, or the tables of a pattern.
type Entry struct {
	Reader   string
	Outbox   string // schema.table or a pattern, as in the reader's configuration
	Relation uint32 // 0 for a pattern
	Polls    bool
	Version  int
	// Withdrawals counts how often the reader has taken its Release back. Work that has begun with an earlier count must not go by that Release.
	Withdrawals int64
	Release

	database     string // the reader's name in this configuration, or ""; see List.Expect
	unregistered bool
}

// Release is a reader's report on the rows of one table.
type Release struct {
	SystemID string
	Parts    []uint32              // the OIDs of the table and its partitions at that time; a later partition may bring old rows
	Passed   uint64                // it releases the rows of the transactions below this one,
	Held     delivery.Transactions // except for these
	Why      string                // names the reasons for Held
}

// NameOf returns the name under which a database of the configuration is listed.
func NameOf(db *config.Database) string {
	if db.Polls() {
		return pollerName(db.Name)
	}
	return slotName(db.Slot)
}

func pollerName(name string) string { return "poller " + name }
func slotName(slot string) string   { return "slot " + slot }

// List has the entries of all readers of a Postgres database.
type List struct {
	Exists    bool // the table of the entries does
	entries   []Entry
	expected  []Entry
	suspected []Entry // see ReadWithSigns
	self      string
	former    string            // the database's own poller, if `walferry switch-to-wal` has ended it
	own       map[string]uint32 // the relation of each table of the configuration; 0 for a pattern, or if it does not exist
	next      uint64            // the next transaction ID
}

// Read returns the list as a database of the configuration sees it. Resolve its patterns first.
func Read(ctx context.Context, conn *pgx.Conn, db *config.Database) (*List, error) {
	l := &List{self: NameOf(db)}
	var names []string
	for _, t := range slices.Concat(db.Outbox, db.Patterns) {
		names = append(names, t.Table)
	}
	err := conn.QueryRow(ctx, lookUpSQL, names).Scan(&l.Exists, &l.own, &l.next)
	if err == nil && l.Exists {
		err = conn.QueryRow(ctx, allSQL).Scan(&l.entries)
	}
	if err != nil {
		return nil, fmt.Errorf("read from %s which other walferry reads the outbox tables: %w", tableName, err)
	}
	if poller := pollerName(db.Name); !db.Polls() && l.Has(poller) && hasSwitched(ctx, conn, db.Name) {
		l.former = poller
	}
	return l, nil
}

// Expect makes other databases of the configuration count as readers of their tables. Until they are registered, they release no row.
func (l *List) Expect(databases []config.Database) {
	for _, db := range databases {
		for i := range l.entries {
			if l.entries[i].Reader == NameOf(&db) {
				l.entries[i].database = db.Name
			}
		}
		for _, t := range slices.Concat(db.Outbox, db.Patterns) {
			l.expected = append(l.expected, Entry{Reader: NameOf(&db), Outbox: t.Table, Polls: db.Polls(), database: db.Name, unregistered: true})
		}
	}
}

// reads reports whether the entry is about a table.
func (e *Entry) reads(name string, relation uint32) bool {
	schemas, tables, _ := strings.Cut(e.Outbox, ".")
	schema, table, _ := strings.Cut(name, ".")
	byName := decode.Match(schemas, schema) && decode.Match(tables, table)
	return byName || relation != 0 && e.Relation == relation
}

// Others returns an entry for each other reader of a table. Its Release is empty unless it holds for this table in this cluster.
func (l *List) Others(table, systemID string) []Entry {
	var others []Entry
	relation := l.own[table]
	for _, e := range slices.Concat(l.entries, l.expected, l.suspected) {
		if isOwn := e.Reader == l.self || e.Reader == l.former; isOwn || !e.reads(table, relation) {
			continue
		}
		valid := e.Version == version && e.Relation == relation && e.SystemID == systemID && e.Passed <= l.next
		if !valid {
			e.Release = Release{}
		}
		switch i := slices.IndexFunc(others, func(o Entry) bool { return o.Reader == e.Reader }); {
		case i < 0:
			others = append(others, e)
		case valid: // the other entry is its pattern
			others[i] = e
		}
	}
	return others
}

// OthersNow is Others by the present entries. Like Read, it needs no right. conn may be in a transaction that reads committed rows.
func (l *List) OthersNow(ctx context.Context, conn *pgx.Conn, table, systemID string) ([]Entry, error) {
	now := *l
	now.entries = nil
	err := conn.QueryRow(ctx, "/* walferry:listed */ select "+ExistsSQL).Scan(&now.Exists)
	if err == nil && now.Exists {
		err = conn.QueryRow(ctx, othersSQL, l.self, table, l.own[table]).Scan(&now.entries, &now.next)
	}
	if err != nil {
		return nil, fmt.Errorf("read from %s which other walferry reads table %s: %w", tableName, table, err)
	}
	return now.Others(table, systemID), nil
}

// Withdrawn reports whether a reader has joined, or has taken a release back, between two results of Others.
func Withdrawn(before, now []Entry) bool {
	for _, e := range now {
		stillHolds := func(earlier Entry) bool {
			return earlier.Reader == e.Reader && earlier.Withdrawals == e.Withdrawals && earlier.Passed <= e.Passed
		}
		if !slices.ContainsFunc(before, stillHolds) {
			return true
		}
	}
	return false
}

// Shared reports whether another reader reads a table.
func (l *List) Shared(table string) bool { return len(l.Others(table, "")) > 0 }

// Polled reports whether any reader polls a table.
func (l *List) Polled(table string) bool {
	return slices.ContainsFunc(l.entries, func(e Entry) bool { return e.Polls && e.reads(table, l.own[table]) })
}

// Has reports whether a reader has any entry.
func (l *List) Has(reader string) bool {
	return slices.ContainsFunc(l.entries, func(e Entry) bool { return e.Reader == reader })
}

// Except returns the names of the readers that are none of these databases.
func (l *List) Except(databases []config.Database) (names []string) {
	for _, e := range l.entries {
		isGiven := slices.ContainsFunc(databases, func(db config.Database) bool { return NameOf(&db) == e.Reader })
		if !isGiven && e.Reader != l.self && e.Reader != l.former {
			names = append(names, e.Reader)
		}
	}
	return slices.Compact(names)
}

// Releases reports whether the reader no longer needs the rows of a transaction in a table or partition.
func (r *Release) Releases(relation uint32, xid uint64) bool {
	_, judged := slices.BinarySearch(r.Parts, relation)
	return judged && xid < r.Passed && !r.Held.Has(xid)
}

func (e *Entry) adviceForNeighbour() string {
	if e.Why != "" {
		return quote.Command("`walferry prune --dry-run --keep 1s --database %s` says how to release those that it keeps as ", e.database) + quote.Text(e.Why)
	}
	return quote.Command("it releases them within minutes after it has published them; `walferry status --database %s` shows how far it is", e.database)
}

// Advice says how the rows that the reader holds are released.
func (e *Entry) Advice() string {
	if e.unregistered && e.database == "" {
		return "it is not registered, so nothing tells which rows it has sent. If it reads this database, run `walferry init --config ITS_FILE`, " +
			"and `walferry init` for this walferry too, with --admin-dsn if a role may not write to schema walferry_readers. " + e.HowToForget()
	}
	if e.unregistered {
		return quote.Command("database %[1]s of this configuration is not registered as a reader: run `walferry init --database %[1]s`, "+
			"with --admin-dsn if its role may not write to schema walferry_readers", e.database)
	}
	if e.database != "" { // it is in use, so the advice is not to drop it
		return e.adviceForNeighbour()
	}
	next := "it releases them within minutes after it has published them"
	if e.Why != "" {
		next += "; `walferry doctor --config ITS_FILE` explains those that it keeps as " + quote.Text(e.Why)
	}
	return next + ". " + e.HowToForget()
}

// HowToForget says how a reader is removed from this database. It names no command, because in a copy, the reader's configuration is that of the original.
func (e *Entry) HowToForget() string {
	var statements []string
	if !e.unregistered {
		statements = append(statements, quote.SQL(deleteSQL(e.Reader)))
	}
	if name, polls := strings.CutPrefix(e.Reader, pollerName("")); polls {
		statements = append(statements, source.ForgetPollerSQL(name))
	}
	const when = "If this database is a copy, or that reader is not used any more, "
	switch {
	case e.Reader == unnamedPoller:
		return when + "delete its row from walferry_poll.pollers in this database"
	case len(statements) == 0:
		return when + "`walferry status` shows the slot that it has left"
	}
	return when + "run `" + strings.Join(statements, "; ") + "` in this database"
}
