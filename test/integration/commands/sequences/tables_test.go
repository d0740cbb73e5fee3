package sequences

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// A table is the outbox of a tenant.
type table struct {
	name         string
	names        []string // all that it has had; the model knows the first
	partitionKey string   // "" if it has no partitions
	staging      string   // the table that gets its rows instead
	attached     int64    // the transaction of the last ATTACH PARTITION with rows
	unique       bool     // in other columns than id, so that cannot be its partition key
	ids          int
	known        bool // walferry has started with it, and so must notice if it leaves the publication
}

func (db *database) createTable() *table {
	schema := fmt.Sprintf("t%d", len(db.tables))
	t := &table{name: schema + ".outbox", names: []string{schema + ".outbox"}, unique: strings.Contains(db.source.columns(), "unique")}
	keys, partitioning := either(t.unique, ", primary key (id), unique (n)", ", primary key (id)"), ""
	if db.options[partitions] { // only the partition key can be unique
		t.partitionKey, keys = either(t.unique, "seq", "id"), either(t.unique, "", keys)
		partitioning = " partition by range (" + t.partitionKey + "); create table " + schema + ".rest partition of " + t.name + " default"
	}
	db.exec("create schema " + schema + "; create table " + t.name + ` (id bigint not null, n bigint not null, aggregatetype text, aggregateid text,
		type text default 'Happened', ` + db.payload + ` text, at timestamptz not null default now() - interval '2 hours'` +
		db.source.columns() + keys + ")" + partitioning)
	if db.options[audited] {
		db.exec("create index on " + t.name + " (at)")
	}
	if db.options[tenantHeader] {
		db.addTenantColumn(t)
	}
	db.tables = append(db.tables, t)
	return t
}

// table returns the table that has, or had, a name.
func (db *database) table(name string) *table {
	return db.tables[slices.IndexFunc(db.tables, func(t *table) bool { return slices.Contains(t.names, name) })]
}

// hasNewTable reports whether a command may refuse, because no bridge has seen one of the tables yet.
func (db *database) hasNewTable() bool {
	return slices.ContainsFunc(db.tables, func(t *table) bool { return !t.known })
}

func (db *database) addTenantColumn(t *table) {
	db.exec("alter table " + t.name + " add column if not exists tenant text")
}

// insert writes rows with new ids, and returns their events.
func (db *database) insert(t *table, rows []row, hidden bool) (events []int) {
	db.story.tell("%s", t.name)
	for _, r := range rows {
		id := db.model.Next()
		events = append(events, id)
		t.ids++
		if db.options[idsPerTenant] {
			id = t.ids
		}
		if db.polls() { // polling promises no order between tables
			r.key += "@" + t.names[0]
		}
		db.insertAs(model.Event{Table: t.names[0], ID: strconv.Itoa(id), Hidden: hidden}, r)
	}
	return events
}

func (db *database) insertAs(e model.Event, r row) {
	alwaysAllowed := slices.Contains([]string{"a", ignorable, retired, remaining}, r.topic)
	e.N, e.Topic, e.Key, e.Flawed = db.model.Next(), r.topic, r.key, !alwaysAllowed || r.kind != "" && r.kind != "null"
	payload := new(fmt.Sprintf("value %d", e.N))
	switch r.kind {
	case "null":
		payload = nil
	case "big":
		*payload += strings.Repeat(".", 3000)
	case "no-key":
		e.Key = ""
	case "illegal-topic":
		e.Topic = ""
	}
	e.Unroutable = !alwaysAllowed || e.Topic == ""
	e.Value = payload
	if payload == nil && db.options[noTombstones] {
		e.Value = new("")
	}
	e.At, e.Expires = time.Now().Add(-db.age(e.N)), db.options[keep] && db.age(e.N) > keepFor
	t := db.table(e.Table)
	db.exec("insert into "+cmp.Or(t.staging, t.name)+" (id, n, aggregatetype, aggregateid, "+db.payload+", at) values ($1, $2, $3, nullif($4, ''), $5, $6)",
		e.ID, e.N, db.typePrefix+cmp.Or(e.Topic, "not\tlegal"), e.Key, payload, e.At)
	db.model.Commit(e)
	db.story.tell("%d=%s", e.N, r)
}

func (db *database) rollBack(t *table, rows []row) {
	db.exec("begin")
	for i, r := range rows {
		db.exec("insert into "+t.name+" (id, n, aggregatetype, aggregateid) values ($1, $1, $2, $3)", -i, r.topic, r.key)
	}
	db.exec("rollback")
}

// rewriteDiscarded replaces the row of a discarded event by a correct one with the same id.
func (db *database) rewriteDiscarded() {
	if len(db.discarded) == 0 {
		return
	}
	old := db.model.Event(db.discarded[0])
	db.discarded = db.discarded[1:]
	db.story.tell("the id of %d:", old.N)
	db.transaction(func() {
		db.exec("delete from "+db.table(old.Table).name+" where id = $1", old.ID)
		db.model.Delete(old.N)
		db.insertAs(model.Event{Table: old.Table, ID: old.ID}, row{topic: "a", key: cmp.Or(old.Key, either(db.polls(), "k@"+old.Table, "k"))})
	})
}

// rows returns the events that the tables have.
func (db *database) rows() (events []int) {
	for _, t := range db.tables {
		events = append(events, query[[]int](db, "select array_agg(n) from "+t.name)...)
	}
	if db.staged != "" {
		events = append(events, query[[]int](db, "select array_agg(n) from "+db.staged)...)
	}
	return events
}
