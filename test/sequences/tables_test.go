package sequences

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/walferry/walferry/test/sequences/model"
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

func (w *world) createTable() *table {
	schema := fmt.Sprintf("t%d", len(w.tables))
	t := &table{name: schema + ".outbox", names: []string{schema + ".outbox"}, unique: strings.Contains(w.source.columns(), "unique")}
	keys, partitioning := either(t.unique, ", primary key (id), unique (n)", ", primary key (id)"), ""
	if w.options[partitions] { // only the partition key can be unique
		t.partitionKey, keys = either(t.unique, "seq", "id"), either(t.unique, "", keys)
		partitioning = " partition by range (" + t.partitionKey + "); create table " + schema + ".rest partition of " + t.name + " default"
	}
	w.exec("create schema " + schema + "; create table " + t.name + ` (id bigint not null, n bigint not null, aggregatetype text, aggregateid text,
		type text default 'Happened', ` + w.payload + ` text, at timestamptz not null default now() - interval '2 hours'` +
		w.source.columns() + keys + ")" + partitioning)
	if w.options[tenantHeader] {
		w.addTenantColumn(t)
	}
	w.tables = append(w.tables, t)
	return t
}

// table returns the table that has, or had, a name.
func (w *world) table(name string) *table {
	return w.tables[slices.IndexFunc(w.tables, func(t *table) bool { return slices.Contains(t.names, name) })]
}

func (w *world) addTenantColumn(t *table) {
	w.exec("alter table " + t.name + " add column if not exists tenant text")
}

// transaction commits what f does.
func (w *world) transaction(f func()) {
	first := w.model.Next()
	w.exec("begin")
	f()
	w.exec("commit")
	w.commits = append(w.commits, query[string](w, "select pg_current_wal_flush_lsn()::text"))
	if first < w.model.Next() && !w.model.Event(first).Hidden {
		w.lastEvent = w.commits[len(w.commits)-1]
	}
	w.observed = false
}

// insert writes rows with new ids, and returns their events.
func (w *world) insert(t *table, rows []row, hidden bool) (events []int) {
	w.tell("%s", t.name)
	for _, r := range rows {
		id := w.model.Next()
		events = append(events, id)
		t.ids++
		if w.options[idsPerTenant] {
			id = t.ids
		}
		if w.polls() { // polling promises no order between tables
			r.key += "@" + t.names[0]
		}
		w.insertAs(model.Event{Table: t.names[0], ID: strconv.Itoa(id), Hidden: hidden}, r)
	}
	return events
}

func (w *world) insertAs(e model.Event, r row) {
	e.N, e.Topic, e.Key, e.Flawed = w.model.Next(), r.topic, r.key, r.topic != "a" || r.kind != "" && r.kind != "null"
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
	e.Unroutable = e.Topic != "a"
	e.Value = payload
	if payload == nil && w.options[noTombstones] {
		e.Value = new("")
	}
	t := w.table(e.Table)
	w.exec("insert into "+cmp.Or(t.staging, t.name)+" (id, n, aggregatetype, aggregateid, "+w.payload+") values ($1, $2, $3, nullif($4, ''), $5)",
		e.ID, e.N, cmp.Or(e.Topic, "not legal"), e.Key, payload)
	w.model.Commit(e)
	w.tell("%d=%s", e.N, r)
}

func (w *world) rollBack(t *table, rows []row) {
	w.exec("begin")
	for i, r := range rows {
		w.exec("insert into "+t.name+" (id, n, aggregatetype, aggregateid) values ($1, $1, $2, $3)", -i, r.topic, r.key)
	}
	w.exec("rollback")
}

// rewrite replaces the row of a discarded event by a correct one with the same id.
func (w *world) rewrite() {
	if len(w.discarded) == 0 {
		return
	}
	old := w.model.Event(w.discarded[0])
	w.discarded = w.discarded[1:]
	w.tell("the id of %d:", old.N)
	w.transaction(func() {
		w.exec("delete from "+w.table(old.Table).name+" where id = $1", old.ID)
		w.model.Delete(old.N)
		w.insertAs(model.Event{Table: old.Table, ID: old.ID}, row{topic: "a", key: cmp.Or(old.Key, either(w.polls(), "k@"+old.Table, "k"))})
	})
}

// rows returns the events that the tables have.
func (w *world) rows() (events []int) {
	for _, t := range w.tables {
		events = append(events, query[[]int](w, "select array_agg(n) from "+t.name)...)
	}
	if w.staged != "" {
		events = append(events, query[[]int](w, "select array_agg(n) from "+w.staged)...)
	}
	return events
}
