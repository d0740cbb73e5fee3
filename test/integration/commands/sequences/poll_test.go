package sequences

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// poll is the source poll, with one way to keep its progress.
type poll struct {
	db          *database
	by          string
	definitions string // of columns
	pending     string // the condition for a row that is not delivered; outbox and attached are the name and that field of its table
	sent        string // the assignment that marks a row; "" if there are no marks
	switching   bool   // switch-to-wal fails if its lease expires, which a short one does on a busy machine
}

// pollSources returns the source poll-WAY for each way.
func pollSources() map[string]func(*world) source {
	sources := map[string]func(*world) source{}
	for _, way := range []poll{
		{
			by: "snapshot", definitions: ", xid xid8 not null default pg_current_xact_id(), seq bigserial unique",
			pending: `pg_visible_in_snapshot(greatest(xid, attached), (select (progress -> outbox ->> 'done')::pg_snapshot from walferry_poll.pollers
				where name = current_database())) is not true`,
		},
		{by: "status", definitions: ", status text not null default 'pending'", pending: "status = 'pending'", sent: "status = 'sent'"},
		{by: "boolean", definitions: ", sent boolean", pending: "sent is not true", sent: "sent = true"},
		{by: "timestamp", definitions: ", sent_at timestamptz", pending: "sent_at is null", sent: "sent_at = now()"},
		{by: "delete", pending: "true"},
	} {
		sources["poll-"+way.by] = func(w *world) source {
			s := way
			s.db, w.model.Deletes, w.config.marked = w.db, s.by == "delete", s.by != "snapshot" && s.by != "delete"
			if w.options[progressWhere] {
				s.definitions, s.pending = s.definitions+", due boolean not null default true", s.pending+" and due"
			}
			return &s
		}
	}
	return sources
}

func (s *poll) columns() string { return s.definitions }

func (s *poll) supports(o option) bool {
	if o == orderColumn && s.by == "snapshot" {
		return !s.db.options[partitions] // n is not unique then
	}
	return o != exactlyOnce && o != retain && o != pattern && o != catchUp && (o != claimCheck || s.by != "delete")
}

func (s *poll) configure(entry object) {
	entry["source"], entry["poll"] = "poll", object{"lease": either(s.switching, "1m", "1s")}
	for _, outbox := range entry["outbox"].([]object) {
		outbox["progress"] = object{"by": s.by}
		if s.by != "snapshot" {
			outbox["order_column"] = "n" // else it is the id, which the step rewrite uses again
		}
		if s.db.options[progressWhere] {
			outbox["progress"].(object)["where"] = "due"
		}
	}
}

func (s *poll) confirmed() bool {
	return !slices.ContainsFunc(s.db.tables, func(t *table) bool {
		return query[bool](s.db, "select exists (select from "+t.name+", (values ($1::text, $2::text::xid8)) v(outbox, attached) where "+s.pending+")",
			t.name, strconv.FormatInt(t.attached, 10))
	})
}

func (s *poll) free() bool {
	return query[bool](s.db, "select not exists (select from walferry_poll.pollers where expires > clock_timestamp())")
}

// walVerbs need a slot or a publication. While a world polls, they check instead that the commands of the WAL are refused.
var walVerbs = []string{"lose-slot", "unpublish", "partition", "replace-table", "forget-table", "replay"}

func refuseWAL(w *world, pick int) {
	w.story.expect(w.command([]string{"recover", "replay window", "checkpoint list"}[pick%3]), exitConfig)
}

// commitLate writes a row first, and commits it after later rows are delivered. It has a key of its own, as the lock of an aggregate would see to.
func commitLate(w *world, t *table, rows []row) {
	w.bridge.run()
	late, err := pgx.Connect(w.ctx, w.db.dsn)
	w.story.check(err)
	defer late.Close(w.ctx)
	n := w.model.Next() + len(rows)
	e := model.Event{N: n, Table: t.names[0], ID: strconv.Itoa(-1000 - n), Topic: "a", Key: fmt.Sprint("late", n), Value: new("late")}
	e.At = time.Now().Add(-2 * time.Hour) // the default of its column
	tx, err := late.Begin(w.ctx)
	w.story.check(err)
	_, err = tx.Exec(w.ctx, "insert into "+t.name+" (id, n, aggregatetype, aggregateid, "+w.db.payload+") values ($1, $2, $3, $4, 'late')",
		e.ID, n, w.db.typePrefix+"a", e.Key)
	w.story.check(err)
	w.db.transaction(func() { w.db.insert(t, rows, false) })
	w.bridge.settle()
	w.db.transaction(func() {
		w.story.check(tx.Commit(w.ctx))
		w.model.Commit(e)
		w.story.tell("%d=a/late", n)
	})
}

// switchToWAL leaves rows pending, and switches. The poller is stopped first, or has to give way.
func switchToWAL(w *world, t *table, rows []row, stopFirst bool) {
	if !w.db.polls() {
		return
	}
	if w.options[progressWhere] { // the WAL has no condition
		w.story.expect(w.command("switch-to-wal"), exitError, exitConfig)
		return
	}
	if w.db.paused {
		w.story.expect(w.command("switch-to-wal"), exitError)
		resume(w)
	}
	w.bridge.rest()
	if stopFirst {
		w.bridge.stop()
	}
	w.db.transaction(func() { w.db.insert(t, rows, false) })
	s := w.db.source.(*poll)
	s.switching = true
	w.config.write()
	r := w.story.expect(w.command("switch-to-wal"), 0, either(w.bridge.mayHalt(), exitError, 0))
	s.switching = false
	w.config.write()
	if r.exit != 0 { // a row needs a decision first, and polling continues
		w.bridge.settle()
		return
	}
	if w.bridge.process != nil {
		w.bridge.reap(exitError)
	}
	// The command has delivered all rows that it has found.
	w.observer.observe(model.Observation{Output: r.output, CaughtUp: true})
	slot := regexp.MustCompile(`slot: (\w+)`).FindStringSubmatch(r.stdout)
	if slot == nil {
		w.story.abort(stuck, "switch-to-wal names no slot\n%s", r.output)
	}
	w.story.expect(w.command("run"), exitError) // a poller that nobody has told
	w.db.source = &wal{w.db, slot[1]}
	w.config.write()
	w.bridge.run()
}
