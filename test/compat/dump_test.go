package compat

import (
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// dump is what a deployment has stored.
type dump struct {
	Tables  map[string][]string  // the rows as JSON
	Streams map[string][]message // the events, the dead letters, and the bucket
}

type message struct {
	Subject    string
	Headers    nats.Header
	Data       []byte
	Properties *properties `json:",omitempty"`
}

// properties are those of a message in RabbitMQ.
type properties struct {
	ID, Type, ContentType string
	Time                  time.Time
}

var (
	stateTables = []string{
		"walferry_state.checkpoints", "walferry_state.dead_letters", "walferry_state.writers", "walferry_poll.pollers",
	}
	streams = []string{"walferry", "walferry_dead_letters", "KV_walferry_checkpoints"}
)

func (d deployment) messages(name string) (all []message) {
	d.Helper()
	stream := must(d.js.Stream(d.Context(), name))(d.T)
	state := stream.CachedInfo().State
	for next := uint64(1); uint64(len(all)) < state.Msgs; {
		m := must(stream.GetMsg(d.Context(), next, jetstream.WithGetMsgSubject(">")))(d.T)
		all = append(all, message{Subject: m.Subject, Headers: m.Header, Data: m.Data})
		next = m.Sequence + 1
	}
	return all
}

func (d deployment) ids() (all []string) {
	for _, m := range d.messages("walferry") {
		all = append(all, m.Headers.Get("id"))
	}
	return all
}

// dumpTables returns the rows of those tables that exist, as JSON.
func (w *world) dumpTables(tables ...string) map[string][]string {
	all := map[string][]string{}
	for _, table := range tables {
		if w.text("select (to_regclass($1) is not null)::text", table) == "true" {
			var rows []string
			check(w.T, w.sql.QueryRow(w.Context(), "select array(select to_json(t)::text from "+table+" t)").Scan(&rows))
			all[table] = rows
		}
	}
	return all
}

func (w *world) restoreTables(tables map[string][]string) {
	for table, rows := range tables {
		w.exec("delete from " + table)
		w.exec("insert into "+table+" overriding system value "+
			"select r.* from unnest($1::text[]) j, json_populate_record(null::"+table+", j::json) r", rows)
	}
}

func (d deployment) dump() dump {
	all := dump{d.dumpTables(stateTables...), map[string][]message{}}
	for _, stream := range streams {
		if stream == "walferry" || d.top == "" {
			all.Streams[stream] = d.messages(stream)
		}
	}
	return all
}

// restore replaces all that is stored.
func (d deployment) restore(all dump) {
	d.restoreTables(all.Tables)
	for name, messages := range all.Streams {
		d.restoreStream(name, messages)
	}
}

func (d deployment) restoreStream(name string, messages []message) {
	check(d.T, must(d.js.Stream(d.Context(), name))(d.T).Purge(d.Context()))
	for _, m := range messages {
		headers := nats.Header{}
		for name, values := range m.Headers {
			if !strings.HasPrefix(name, "Nats-") { // conditions on the stream as it was
				headers[name] = values
			}
		}
		must(d.js.PublishMsg(d.Context(), &nats.Msg{Subject: m.Subject, Header: headers, Data: m.Data}))(d.T)
	}
}
