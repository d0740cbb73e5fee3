package prune

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/testkit/memstate"
	"github.com/walferry/walferry/internal/testkit/topicstub"
	"github.com/walferry/walferry/internal/testkit/walsender"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

const (
	outbox = "public.outbox"
	topic  = "orders"
)

// scene runs the real commands against a model. It plays the bridge, which writes to the store what a real one would, and is the source.Source.
type scene struct {
	*model
	source.Source // the methods that prune does not need

	db      database.DB
	topics  *topicstub.Broker
	letters *memstate.Letters
	removed []*modelRow // by the running command

	streak *delivery.Streak // nil with polling
	proof  source.RowProof
	marks  bool
}

var configs = sync.OnceValues(func() (*config.Config, error) {
	return config.Parse("test.yaml", []byte(`{kafka: {brokers: ["127.0.0.1:9092"]}, databases: [
		{name: streamed, dsn: "host=127.0.0.1 sslmode=disable", slot: s, publication: p, outbox: [{table: outbox, time_column: created_at}]},
		{name: polled, dsn: "host=127.0.0.1 sslmode=disable", source: poll, outbox: [{table: outbox, time_column: created_at}]}]}`), nil)
})

func newScene(m *model, polled bool) *scene {
	cfg, err := configs()
	m.must(err)
	s := &scene{model: m, topics: &topicstub.Broker{IDs: map[string]string{topic: "first"}, Compacted: m.random.IntN(3) == 0}, letters: &memstate.Letters{}}
	server := walsender.New(walsender.Config{OnQuery: s.answer})
	m.t.Cleanup(server.Close)
	s.db = database.DB{
		Settings: database.Settings{Database: cfg.Databases[0], Kafka: cfg.Kafka, Checkpoint: cfg.Checkpoint, DialPostgres: server.Dial},
		Broker:   s.topics, Store: &memstate.Store{}, Letters: s.letters, NewSource: func(database.DB) source.Source { return s },
	}
	if polled {
		s.db.Database, s.db.Traits, s.marks = cfg.Databases[1], source.Traits{Pooled: true, ReadsTables: true}, m.random.IntN(2) == 0
		s.proof = source.RowProof{ID: "A", SystemID: "7", Tables: map[string]source.TableProof{outbox: {OID: root, Class: classSQL, Marks: s.marks}}}
	}
	s.db.PG = s.db.Server(pg.NewProcess())
	m.note("polled: %t, marks: %t, compacted: %t", polled, s.marks, s.topics.Compacted)
	return s
}

func (s *scene) polled() bool { return s.proof.Tables != nil }

func (s *scene) values() state.Values {
	values, err := s.db.Store.Read(s.t.Context())
	s.must(err)
	return values
}

// startSession begins as a session of the slot does.
func (s *scene) startSession() {
	if s.polled() {
		return
	}
	timelines, err := replication.ParseTimelines(1, "")
	s.must(err)
	s.streak = delivery.Resume(s.db, s.values(), checkpoint.ServerState{SystemID: "7", Timelines: timelines, WALEnd: event.LSN(s.nextXID)})
	s.follow()
	s.publish()
}

func (s *scene) follow() {
	s.must(s.streak.Follow(s.t.Context(), s.db, &replication.Publication{Membership: replication.Membership{outbox: "1"}, Names: map[uint32]string{root: outbox}}))
}

// publish passes all committed rows. A few become dead letters.
func (s *scene) publish() {
	s.must(delivery.Noting(s.db, broker.Config{}).Using(s.t.Context(), broker.Identity{Name: topic, ID: s.topics.IDs[topic]}))
	for _, r := range s.committed() {
		if r.passed || r.class != table.ClassPending {
			continue
		}
		r.passed, r.delivered = true, s.random.IntN(8) > 0
		if !r.delivered {
			s.addLetter(r)
		}
		if s.polled() {
			r.class = table.ClassDelivered
		}
		if s.marks {
			r.xid = s.newXID()
		}
	}
	s.note("the bridge has passed %s", s.snapshot())
	if s.polled() {
		return
	}
	c := &checkpoint.Checkpoint{Version: 1, Time: time.Now(), Membership: replication.Membership{outbox: "1"}}
	c.SystemID, c.Timeline, c.Pos, c.Snapshot = "7", 1, event.LSN(s.nextXID), s.snapshot()
	for key, value := range s.streak.Beside(c) {
		s.must(state.Put(s.t.Context(), s.db.Store, key, value))
	}
	value, err := json.Marshal(c)
	s.must(err)
	s.must(state.Put(s.t.Context(), s.db.Store, s.db.CheckpointKey(), value))
}

func (s *scene) addLetter(r *modelRow) {
	values := []pgoutput.Value{pgoutput.Text(r.id), pgoutput.Text("order"), pgoutput.Text(r.key), pgoutput.Text("{}")}
	r.letter = &state.Letter{
		Position: event.Position{SystemID: "7", Timeline: 1, CommitLSN: event.LSN(r.xid)}, XID: uint32(r.xid), Where: outbox, ID: r.id,
		Columns: []string{"id", "aggregatetype", "aggregateid", "payload"}, WAL: pgoutput.AppendInsert(nil, root, values),
	}
	s.letters.Put(r.letter)
	s.note("row %s is a dead letter", r.id)
}

func (s *scene) options() Options {
	return Options{DB: s.db, Keep: time.Hour, Timeout: time.Minute, Say: func(line string) { s.note("  %s", line) }}
}

// prune runs the command, and judges what it has removed and what it has left.
func (s *scene) prune() {
	o := s.options()
	o.DryRun = s.random.IntN(8) == 0
	horizon, _, _ := table.SnapshotLimits(s.snapshot())
	s.note("prune at %s, dry run: %t", s.snapshot(), o.DryRun)
	s.removed = nil
	s.must(Run(s.t.Context(), o))
	for _, r := range s.removed {
		if o.DryRun {
			s.fail(r, "is deleted by a dry run")
		}
		s.remove(r, s.topics.Compacted)
	}
	if o.DryRun || s.doubted {
		return
	}
	left := s.some(func(r *modelRow) bool {
		evidence := s.topics.Compacted && slices.ContainsFunc(s.rows, func(other *modelRow) bool { return other.key == r.key && other.letter != nil })
		return r.old && r.accounted() && r.xid < horizon && !evidence
	})
	if left != nil {
		s.fail(left, "is kept without a reason")
	}
}

// settle runs the command by which a person answers for all rows that the bridge has passed.
func (s *scene) settle() {
	s.commitAll()
	s.note("settle")
	s.publish()
	for _, r := range s.committed() {
		r.givenUp = r.givenUp || r.passed && r.letter == nil
	}
	s.must(resend.Settle(s.t.Context(), resend.Options{DB: s.db, Timeout: time.Minute, Say: s.options().Say}))
	s.doubted = false
}

func (*scene) ReadServer(context.Context, *pgx.Conn) (replication.Server, error) {
	return replication.Server{SystemID: "7", Timeline: 1, Database: "shop"}, nil
}

func (s *scene) Verify(context.Context, *pgx.Conn) (source.Moment, state.Values, error) {
	return source.Moment{Snapshot: s.snapshot()}, s.values(), nil
}

// Await lets the bridge catch up. Services write more rows afterwards.
func (s *scene) Await(context.Context, *pgx.Conn, source.Moment, source.Wait) error {
	s.publish()
	s.insert()
	return nil
}

func (s *scene) Proof(context.Context) (source.Proof, error) {
	p := source.Proof{Values: s.values()}
	if s.polled() {
		p.Rows = &s.proof
	}
	return p, nil
}

// AwaitProof is that of the real source, which calls the methods above.
func (s *scene) AwaitProof(ctx context.Context, conn *pgx.Conn, w source.Wait, all bool) (source.Moment, source.Proof, error) {
	if s.polled() {
		return poll.NewSource(s.db).AwaitProof(ctx, conn, w, all)
	}
	return wal.New(s.db, s.db.Database.Slot).AwaitProof(ctx, conn, w, all)
}

// The steps of a history.

func (s *scene) closeLetter() {
	if r := s.some(func(r *modelRow) bool { return r.letter != nil }); r != nil {
		how := []state.Outcome{state.Published, state.Discarded, state.Superseded}[s.random.IntN(3)]
		s.note("the letter of row %s is %s", r.id, how)
		s.letters.Resolve(r.letter, how)
		r.letter, r.delivered, r.givenUp = nil, how == state.Published, how != state.Published
	}
}

func (s *scene) purgeLetters() {
	s.note("closed letters are purged")
	_, err := s.letters.Purge(s.t.Context(), delivery.NewOpener(s.db).Stub)
	s.must(err)
}

func (s *scene) expireLetter() {
	s.note("the oldest letter expires")
	s.letters.Expire()
	exists := map[string]bool{}
	s.must(s.letters.Scan(s.t.Context(), func(l *state.Letter) error { exists[l.ID] = true; return nil }))
	for _, r := range s.rows {
		if !exists[r.id] {
			r.letter = nil
		}
	}
	s.doubted = true
}

func (s *scene) loseAllEvents() {
	for _, r := range s.rows {
		r.delivered = false
	}
	s.doubted = true
}

func (s *scene) recreateTopic() {
	s.note("the topic is deleted and created again")
	s.topics.IDs[topic] += "+"
	s.loseAllEvents()
	s.publish()
}

// reportLoss does what a session does when the broker has lost events.
func (s *scene) reportLoss() {
	s.note("the broker has lost events")
	s.loseAllEvents()
	if s.polled() {
		s.proof.ID, s.proof.Doubted = s.proof.ID+"+", true
		return
	}
	s.streak.Forget(0)
	s.follow()
	s.publish()
}

// skipRows lets the source pass the waiting rows without the bridge: a gap of the slot, or `init --no-backfill`.
func (s *scene) skipRows() {
	s.note("the rows before %s are skipped", s.snapshot())
	for _, r := range s.committed() {
		if !r.passed && r.class == table.ClassPending {
			r.passed, r.class = true, table.ClassSkipped
		}
	}
	s.doubted = true
	if !s.polled() {
		s.streak.Break()
		s.follow()
		s.publish()
	}
}

// updateRow gives a passed row a new transaction ID. The slot sends no update.
func (s *scene) updateRow() {
	if r := s.some(func(r *modelRow) bool { return r.passed }); r != nil {
		r.xid, s.updated = s.newXID(), cmp.Or(s.updated, time.Now())
		s.note("transaction %d updates row %s", r.xid, r.id)
	}
}

func (s *scene) resetStatistics() {
	s.note("the statistics are reset")
	s.updated = time.Time{}
	s.resets++
}

// changeStatus lets another writer take a pending row from polling. Only a row that it marks as sent is its concern.
func (s *scene) changeStatus() {
	if r := s.some(func(r *modelRow) bool { return r.class == table.ClassPending }); r != nil && s.marks {
		r.class = []byte{table.ClassHeld, table.ClassOther, table.ClassEarlier}[s.random.IntN(3)]
		r.givenUp = r.class == table.ClassEarlier
		s.note("row %s gets the class %c", r.id, r.class)
	}
}

// moveTable copies a table with marks to another cluster, where walferry cannot tell its own marks from those of another relay.
func (s *scene) moveTable() {
	if !s.marks {
		return
	}
	s.note("the table is moved")
	for _, r := range s.rows {
		if r.class == table.ClassDelivered {
			r.class = table.ClassEarlier
		}
	}
	s.proof.ID, s.doubted = s.proof.ID+"+", true
}
