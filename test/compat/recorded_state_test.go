package compat

import (
	"encoding/json"
	"maps"
	"os"
	"strings"
	"testing"
)

// stateRecording is what a release has left in Kafka and Postgres, with what is needed to move it to another server.
type stateRecording struct {
	SystemID, Prefix string
	State            map[string]string   // as world.state returns it
	Tables           map[string][]string `json:",omitempty"`
}

func (w *world) systemID() string {
	return w.text("select system_identifier::text from pg_control_system()")
}

// recordState replaces the name of this machine, which the record of an instance and the holder of a lease have.
func (w *world) recordState(tables ...string) stateRecording {
	r := stateRecording{SystemID: w.systemID(), Prefix: w.prefix, State: w.state(), Tables: w.dumpTables(tables...)}
	host := must(os.Hostname())(w.T)
	return replaced(w.T, r, `\"`+host+`\"`, `\"bridge-1\"`, " on "+host+",", " on bridge-1,")
}

// values returns the recorded values whose keys begin with one of these. Each must have some.
func (r stateRecording) values(t *testing.T, prefixes ...string) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, prefix := range prefixes {
		found := maps.Clone(r.State)
		maps.DeleteFunc(found, func(key, _ string) bool { return !strings.HasPrefix(key, prefix) })
		if len(found) == 0 {
			t.Fatalf("the recording has no key that begins with %s", prefix)
		}
		maps.Copy(all, found)
	}
	return all
}

// adoptState gives a recording the system identifier and the topics of this world, and moves the server past
// its LSNs and transactions.
func (w *world) adoptState(r stateRecording) stateRecording {
	w.exec("select pg_switch_wal()")
	w.exec("do $$ begin for i in 1..1000 loop perform pg_current_xact_id(); commit; end loop; end $$")
	return replaced(w.T, r, r.SystemID, w.systemID(), r.Prefix, w.prefix)
}

func (w *world) storeAll(values map[string]string) {
	w.Helper()
	for key, value := range values {
		w.store(key, value)
	}
}

// continueCheckpoint stores the recorded checkpoint with the position and the publication of this world's slot.
func (w *world) continueCheckpoint(r stateRecording) {
	w.Helper()
	w.store("", withFieldsOf(w.T, r.State[""], w.state()[""], "pos", "membership"))
}

// withFieldsOf returns a JSON object with some of its fields taken from another.
func withFieldsOf(t *testing.T, object, other string, names ...string) string {
	t.Helper()
	members := parseJSON[map[string]json.RawMessage](t, object)
	others := parseJSON[map[string]json.RawMessage](t, other)
	for _, name := range names {
		members[name] = others[name]
	}
	return string(must(json.Marshal(members))(t))
}

// recordStateInPostgres is recordState for a world whose store is Postgres. It leaves out the records of instances.
func (w *world) recordStateInPostgres() stateRecording {
	values := w.text(`select json_object_agg(substr(key, length($1) + 1), convert_from(value, 'UTF8'))::text
		from walferry_state.checkpoints where key not like '%/instance/%'`, w.stateKey())
	return stateRecording{SystemID: w.systemID(), Prefix: w.prefix, State: parseJSON[map[string]string](w.T, values)}
}

// storeInPostgres adds values beside the checkpoint.
func (w *world) storeInPostgres(values map[string]string) {
	w.Helper()
	for key, value := range values {
		w.exec(`insert into walferry_state.checkpoints
			select owner, key || $2, convert_to($3, 'UTF8') from walferry_state.checkpoints where key = $1`, w.stateKey(), key, value)
	}
}
