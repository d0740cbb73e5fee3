package services

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagatest"
)

// A participant in any language serves three steps of the saga "trip": take has an undo, hold also has a hold, and ship has neither.
// Each of their functions adds a row to the table calls, and then behaves as the table script says.
//
// It handles its requests at the same time, and returns their outcomes: nothing for a success, "retry" or "dead letter".
type participant func(requests ...participantRequest) string

type participantRequest struct {
	Call       string // handle, last attempt, tick, wake or maintain
	Key, Value string
	Headers    map[string]string
}

// newProtocolDatabase has the tables of the protocol page.
func newProtocolDatabase(t *testing.T) *database {
	db := newDatabase(t, newest, "")
	db.exec(sagaManual(t, "saga/PROTOCOL.md", "sql")[0])
	db.exec(newWriter(t, outbox.Config{}).Schema())
	db.exec("CREATE TABLE calls (n serial, id text, call text); CREATE TABLE script AS SELECT '' AS behaviour")
	return db
}

type booking struct {
	Receipt string
	Lines   []pickLine
}

func scriptedCall(ctx context.Context, tx pgx.Tx, call string) error {
	var behaviour string
	err := tx.QueryRow(ctx, "INSERT INTO calls (id, call) VALUES ($1, $2) RETURNING (SELECT behaviour FROM script)", saga.ID(ctx), call).Scan(&behaviour)
	if err != nil {
		return err
	}
	return map[string]error{
		"reject": saga.Reject("sold out"),
		"wait":   saga.NotYet(time.Hour),
		"error":  errors.New("try again"),
		"fail":   subscribe.Permanent(errors.New("give up")),
	}[behaviour]
}

func bookingSteps() []saga.Participant[booking] {
	do := func(ctx context.Context, tx pgx.Tx, b *booking) error {
		b.Receipt = "r"
		for i := range b.Lines {
			b.Lines[i].Bin = "7"
			b.Lines[i].Note = ""
		}
		return scriptedCall(ctx, tx, "do")
	}
	later := func(name string) func(context.Context, pgx.Tx, booking) error {
		return func(ctx context.Context, tx pgx.Tx, b booking) error {
			return scriptedCall(ctx, tx, name+" "+b.Receipt)
		}
	}
	return []saga.Participant[booking]{
		{Saga: "trip", Step: "take", Do: do, Undo: later("undo")},
		{Saga: "trip", Step: "hold", Do: do, Undo: later("undo"), Hold: time.Hour, Confirm: later("confirm"), Release: later("release")},
		{Saga: "trip", Step: "ship", Do: do},
	}
}

func participantInGo(t *testing.T, db *database) participant {
	pool := db.newPool()
	var router subscribe.Router
	engine := sagatest.New(t).Add(saga.Config{DB: pool, Outbox: newWriter(t, outbox.Config{}), Router: &router}, nil)
	var barriers []*saga.Barrier[booking]
	for _, step := range bookingSteps() {
		barrier, err := saga.Serve(engine, step)
		must(t, err)
		barriers = append(barriers, barrier)
	}
	serve := func(ctx context.Context, r participantRequest) (err error) {
		command := outbox.Record{Key: []byte(r.Key), Value: []byte(r.Value), Headers: r.Headers}
		switch r.Call {
		case "handle":
			return subscribetest.Deliver(ctx, router.Handle, command)
		case "last attempt": // as a consumer does it
			err = subscribetest.Deliver(ctx, router.Handle, command)
			var watched interface{ GivenUp(context.Context) error }
			if errors.As(err, &watched) {
				return cmp.Or(watched.GivenUp(ctx), subscribe.Permanent(err))
			}
		case "tick":
			_ = engine.Tick(ctx) // the cases look at the barrier for a failure
		case "wake":
			for _, barrier := range barriers {
				err = errors.Join(err, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return barrier.Wake(ctx, tx, r.Key) }))
			}
		case "maintain":
			_, err = engine.Maintain(ctx)
		}
		return err
	}
	return func(requests ...participantRequest) string {
		outcomes := make([]string, len(requests))
		var all sync.WaitGroup
		for i, r := range requests {
			all.Go(func() {
				switch err := serve(t.Context(), r); {
				case subscribe.IsPermanent(err):
					outcomes[i] = "dead letter"
				case err != nil:
					outcomes[i] = "retry"
				}
			})
		}
		all.Wait()
		return strings.Join(outcomes, "")
	}
}

func TestSagaProtocolInGo(t *testing.T) { testSagaProtocol(t, participantInGo) }

func testSagaProtocol(t *testing.T, start func(*testing.T, *database) participant) {
	t.Parallel()
	db := newProtocolDatabase(t)
	serve := start(t, db)
	for name, turns := range protocolCases() {
		t.Run(name, func(t *testing.T) {
			db.exec("TRUNCATE saga_barriers, saga_horizons")
			for i, turn := range turns {
				if got := turn.play(t, db, serve); got != turn.want {
					t.Fatalf("turn %d, %s: got %q, want %q", i+1, turn.send, got, turn.want)
				}
			}
		})
	}
	t.Run("with a coordinator", func(t *testing.T) { testWithCoordinator(t, db, serve) })
}

// testWithCoordinator shows that the coordinator understands the replies, and that no fault of the messages makes a step run twice.
func testWithCoordinator(t *testing.T, db *database, serve participant) {
	db.exec("TRUNCATE saga_barriers, saga_horizons, calls, outbox; UPDATE script SET behaviour = ''")
	pool := db.newPool()
	var router subscribe.Router
	network := sagatest.New(t)
	engine := network.Add(saga.Config{DB: pool, Outbox: newWriter(t, outbox.Config{}), Router: &router}, func(ctx context.Context, m event.Message) error {
		if outcome := serve(participantRequest{Call: "handle", Key: string(m.Key), Value: string(m.Value), Headers: m.Headers}); outcome != "" {
			return errors.New(outcome)
		}
		return router.Handle(ctx, m)
	})
	type order struct {
		Receipt string
		Lines   []pickLine
		Serial  int64 // the participant does not know it
	}
	trip, err := saga.Define(engine, saga.Definition[order]{Name: "trip", Steps: []saga.Step{
		{Name: "take", To: "agency", Timeout: time.Minute},
		{Name: "hold", To: "agency", Timeout: time.Minute},
		{Name: "ship", To: "agency", Timeout: time.Minute, Pivot: true},
	}})
	must(t, err)
	for id, plan := range map[string]sagatest.Plan{
		"plain":    nil,
		"repeated": {0: sagatest.Repeat, 3: sagatest.Repeat},
		"lost":     {1: sagatest.Drop},
	} {
		must(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
			_, err := trip.Start(t.Context(), tx, id, order{Lines: []pickLine{{SKU: "a", Note: "fragile"}}, Serial: 1<<53 + 1})
			return err
		}))
		network.Settle(plan)
		s, err := trip.Get(t.Context(), id)
		must(t, err)
		equal(t, id+": state", s.State, saga.Completed)
		equal(t, id+": line", s.Data.Lines[0], pickLine{SKU: "a", Bin: "7"})
		equal(t, id+": serial", s.Data.Serial, 1<<53+1)
		equal(t, id+": calls", db.query("SELECT string_agg(call, ', ' ORDER BY n) FROM calls WHERE id = $1", id), "do, do, do, confirm r")
	}
}

func TestSagaProtocolHasTheTablesOfTheModule(t *testing.T) {
	t.Parallel()
	const definitions = `SELECT string_agg(line, E'\n' ORDER BY line) FROM (
		SELECT concat_ws(' ', table_name, column_name, data_type, collation_name, is_nullable, column_default)
		FROM information_schema.columns WHERE table_name IN ('saga_barriers', 'saga_horizons')
		UNION ALL SELECT indexdef FROM pg_indexes WHERE tablename IN ('saga_barriers', 'saga_horizons')) AS lines (line)`
	module := newDatabase(t, newest, "")
	module.exec(saga.Schema(""))
	equal(t, "tables", newProtocolDatabase(t).query(definitions), module.query(definitions))
}
