// Package readers keeps the list of the walferry deployments that read each outbox table, and of the rows that they
// have released. It is a table in Postgres, because readers may have different stores. See docs/adr/0019.
//
// Its traps:
//   - A dump copies the table to a cluster with other transaction IDs. So a report counts only in the cluster that it
//     names.
//   - A table may be renamed or replaced while a reader is stopped. So an entry has the name and the relation, and
//     either makes it a reader.
//   - Judging and deleting rows take minutes, and a reader may withdraw its release meanwhile. So both compare
//     Entry.Withdrawals before they commit.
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
	// Reader is the reader's name: see NameOf.
	Reader string
	// Outbox is schema.table or a pattern, as in the reader's configuration.
	Outbox string
	// Relation is the OID of the table, or 0 for a pattern.
	Relation uint32
	// Polls is true if the reader polls, and so has no slot.
	Polls bool
	// Version is the version of the entry's format. The Release of any other version releases no row.
	Version int
	// Withdrawals counts how often the reader has taken its Release back. Work that has begun with an earlier count
	// must not go by that Release.
	Withdrawals int64
	Release

	// database is the reader's name in this configuration, or "" if it belongs to another one. See List.Expect.
	database string
	// unregistered is true if the entry is not from Postgres' table, but is expected or suspected. It releases no row.
	unregistered bool
}

// Release says which rows of one table a reader no longer needs. The zero Release releases no row.
type Release struct {
	// SystemID identifies the cluster in which the OIDs and transaction IDs are valid.
	SystemID string
	// Parts has the sorted OIDs of the table and its partitions at the time of the report. No row of a later partition
	// is released, because that may bring old rows which the reader has not seen.
	Parts []uint32
	// Passed is the transaction ID below which rows are released, unless they are in Held.
	Passed uint64
	// Held has the transactions with rows that the reader still needs. It may contain others too.
	Held delivery.Transactions
	// Why names the reasons for Held, for messages.
	Why string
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
	// Exists is true if Postgres has the table of the entries.
	Exists bool
	// entries are the rows of that table.
	entries []Entry
	// expected has an entry for each table of the other databases of the configuration: see Expect.
	expected []Entry
	// suspected has an entry for each reader of which there is only a sign: see ReadWithSigns.
	suspected []Entry
	// self is the name under which this database is listed.
	self string
	// former is the name of this database's poller if `walferry switch-to-wal` has ended it, and "" otherwise.
	former string
	// own has the OID of each configured table, by name. The OID is 0 for a pattern, and for a missing table.
	own map[string]uint32
	// next is the xmax of a present snapshot. A Release that has passed more is from before a restore.
	next uint64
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

// Expect makes other databases of the configuration count as readers of their tables. Until they are registered, they
// release no row.
func (l *List) Expect(databases []config.Database) {
	for _, db := range databases {
		for i := range l.entries {
			if l.entries[i].Reader == NameOf(&db) {
				l.entries[i].database = db.Name
			}
		}
		for _, t := range slices.Concat(db.Outbox, db.Patterns) {
			l.expected = append(l.expected, Entry{
				Reader:       NameOf(&db),
				Outbox:       t.Table,
				Polls:        db.Polls(),
				database:     db.Name,
				unregistered: true,
			})
		}
	}
}

// reads reports whether the entry is about a table.
func (e *Entry) reads(name string, relation uint32) bool {
	schemas, tables, _ := strings.Cut(e.Outbox, ".")
	schema, table, _ := strings.Cut(name, ".")
	byName := decode.Match(schemas, schema) && decode.Match(tables, table)
	byRelation := relation != 0 && e.Relation == relation
	return byName || byRelation
}

// Others returns an entry for each other reader of a table. Its Release is empty unless it holds for this table in this
// cluster.
func (l *List) Others(table, systemID string) []Entry {
	var others []Entry
	relation := l.own[table]
	for _, e := range slices.Concat(l.entries, l.expected, l.suspected) {
		isOwn := e.Reader == l.self || e.Reader == l.former
		if isOwn || !e.reads(table, relation) {
			continue
		}
		sameHistory := e.SystemID == systemID && e.Passed <= l.next
		valid := e.Version == version && e.Relation == relation && sameHistory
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

// OthersNow is Others by the present entries. Like Read, it needs no right. conn may be in a transaction that reads
// committed rows.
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
	_, isKnownPart := slices.BinarySearch(r.Parts, relation)
	return isKnownPart && xid < r.Passed && !r.Held.Has(xid)
}
