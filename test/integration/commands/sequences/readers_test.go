package sequences

import (
	"encoding/json"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/goccy/go-yaml"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// addReaders gives some seeds a second reader, and some a table that joins under a running leader.
func (p *plan) addReaders() {
	d := dice{rand.New(rand.NewPCG(p.seed, 8))}
	if d.chance(35) {
		at := max(p.place(d), 3)
		p.insert(at+d.IntN(len(p.steps)-at), d.step(0, "run-reader"))
		p.insert(at, d.step(0, "add-reader"))
	}
	if d.chance(35) {
		p.insert(max(p.place(d), 3), d.step(0, "join-table"))
	}
}

// A reader is a second walferry for one of the tables. It writes to a file, and is stopped while other steps run.
type reader struct {
	cli   *cli
	file  *file
	table *table
}

// endsReader reports whether the second reader is dropped before a step, because its configuration would have to follow.
func endsReader(verb string) bool {
	return slices.Contains(migrations, verb) || strings.HasSuffix(verb, "switch-to-wal") || strings.HasPrefix(verb, "move/") || verb == "clean-up"
}

// addReader sets up the second reader, stops it, and lets the first one prune rows that only it has sent.
func addReader(w *world, t *table, rows []row) {
	deletesAtOnce := w.model.Deletes && w.db.polls()
	if deletesAtOnce {
		return
	}
	name := w.name + "_second"
	r := &reader{table: t, file: &file{w: w, path: filepath.Join(w.dir, name+".ndjson")}}
	r.cli = &cli{ctx: w.ctx, story: w.story, configPath: filepath.Join(w.dir, name+".yaml"), dir: w.dir}
	outbox := object{
		"table": t.name, "topic": name + ".events.{aggregatetype}", "time_column": "at", "headers": object{"n": "n"},
		"columns": object{"payload": w.db.payload}, "on_poison": "dead_letter",
	}
	entry := object{"name": name, "dsn": w.db.dsn, "outbox": []object{outbox}}
	s, polls := w.db.source.(*poll)
	bySnapshot := polls && s.by == "snapshot" // a mark serves only one reader
	if bySnapshot {
		s.configure(entry)
	} else {
		entry["slot"] = name
		entry["publication"] = name
	}
	config := object{"databases": []object{entry}, "sink": object{}, "checkpoint": object{"interval": "100ms"}, "admin": object{"listen": ""}}
	r.file.configure(config)
	text, err := yaml.Marshal(config)
	w.story.check(err)
	w.story.check(os.WriteFile(r.cli.configPath, text, 0o600))
	w.story.expect(r.cli.recorded("init", either(bySnapshot, nil, []string{"--backfill"})...), 0)
	w.observer.second = r
	w.model.Share(t.names[0])
	w.story.tally["second readers"]++
	runReader(w)
	w.db.transaction(func() { w.db.insert(t, rows, false) })
	prune(w)
}

// runReader runs the second reader until it has sent a new row and has reported on its rows, if its release does that.
func runReader(w *world) {
	r := w.observer.second
	if r == nil {
		return
	}
	probe := w.model.Next()
	w.db.transaction(func() { w.db.insert(r.table, []row{{topic: "a", key: "probe"}}, false) })
	reports := func() string {
		if !query[bool](w.db, "select to_regclass('walferry_readers.tables') is not null") {
			return ""
		}
		return query[string](w.db, "select coalesce(string_agg(t::text, ''), '') from walferry_readers.tables t where reader like '%_second'")
	}
	before := reports()
	// No rows are released to a reader whose slot is lost.
	isAlone := before != "" && query[bool](w.db, `select not exists (select from walferry_readers.tables where reader not like '%_second'
		and (reader not like 'slot %' or reader in (select 'slot ' || slot_name from pg_replication_slots)))`)
	p := r.cli.spawn()
	defer p.child.Kill()
	defer func() { w.story.quote(p.output()) }()
	w.bridge.await("the second reader has sent its rows, and has released some", func() bool {
		w.observer.copies = append(w.observer.copies, r.read()...)
		reported := before == "" || isAlone || reports() != before
		return p.hasEnded() || slices.Contains(w.observer.copies, probe) && reported
	})
	p.child.Signal(syscall.SIGTERM)
	w.bridge.await("the second reader has ended", p.hasEnded)
	w.story.expect(result{name: "run of the second reader", exit: p.child.Cmd.ProcessState.ExitCode(), output: p.output()}, 0)
	w.observer.copies = append(w.observer.copies, r.read()...)
	w.bridge.rest()
}

// read returns the events that the reader has sent since the last call.
func (r *reader) read() (events []int) {
	for _, m := range r.file.read() {
		events = append(events, m.record().N)
	}
	return events
}

func dropReader(w *world) {
	r := w.observer.second
	if r == nil {
		return
	}
	w.bridge.rest()
	w.observer.observe(model.Observation{})
	w.model.Share("")
	w.observer.second = nil
	for line := range strings.Lines(w.story.expect(r.cli.quietly("dlq list --json"), 0).stdout) { // else drop refuses
		var listed struct{ Origin string }
		w.story.check(json.Unmarshal([]byte(line), &listed))
		_, position, _ := strings.Cut(listed.Origin, " ")
		w.story.expect(r.cli.quietly("dlq discard", position), 0)
	}
	w.story.expect(r.cli.recorded("drop --yes"), 0)
}

// joinTable adds a table as `helm upgrade` does: init has the new configuration first, and the leader meets the rows with the old one.
func joinTable(w *world, rows []row, reloads bool) {
	if w.bridge.runChecked() != caughtUp || w.gaps.disturbed {
		return
	}
	p := w.bridge.process
	heard := len(p.output())
	t := w.db.createTable()
	w.config.write()
	w.story.expect(w.command("init"), 0)
	w.db.transaction(func() { w.db.insert(t, rows, false) })
	w.story.tally["tables that joined under a leader"]++
	if w.options[pattern] { // the configuration is the same
		w.bridge.settle()
		return
	}
	w.bridge.await("the leader has met the rows", func() bool {
		waits := strings.Contains(p.output()[heard:], "has added for this slot")
		return w.db.polls() || waits || p.hasEnded() || w.db.source.confirmed()
	})
	if reloads {
		w.bridge.hangUp("applied")
	} else {
		w.bridge.stop()
	}
	w.bridge.run()
}
