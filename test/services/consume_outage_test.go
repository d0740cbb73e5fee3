package services

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"net/url"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/servers"
)

var outage = flag.Duration("outage", 3*time.Second, "how long Postgres is away in TestPostgresAway")

// events writes records with the numbers from..to-1 as ID and key.
func (s *stream) events(from, to int) {
	s.t.Helper()
	var records []*kgo.Record
	for i := from; i < to; i++ {
		id := []byte(strconv.Itoa(i))
		records = append(records, &kgo.Record{Topic: s.name, Key: id, Value: []byte("{}"), Headers: []kgo.RecordHeader{{Key: "id", Value: id}}})
	}
	must(s.t, s.client.ProduceSync(s.t.Context(), records...).FirstErr())
}

// giveUp returns a configuration with dead letters after so many attempts.
func (s *stream) giveUp(attempts int) consume.Config {
	s.create(s.name+".dead", 1, nil)
	return s.config(consume.Config{DeadLetters: s.name + ".dead", Attempts: attempts, CommitInterval: 50 * time.Millisecond})
}

// outcome waits until all records are finished, and compares the numbers of effects and dead letters.
func (s *stream) outcome(db *database, effects, letters int) {
	s.t.Helper()
	s.drain(s.name)
	got := db.query("SELECT count(*) || ' effects of ' || count(DISTINCT id) || ' events' FROM effects WHERE consumer = $1", s.name)
	got += fmt.Sprintf(", %d dead letters", len(db.records(s.name+".dead")))
	s.t.Log(got)
	equal(s.t, "outcome", got, fmt.Sprintf("%d effects of %[1]d events, %d dead letters", effects, letters))
}

func (s *stream) bill(ctx context.Context, tx pgx.Tx, r *kgo.Record) error {
	_, err := tx.Exec(ctx, effect, s.name, header(r, "id"))
	return err
}

func (s *stream) billAll(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
	batch := &pgx.Batch{}
	for _, r := range records {
		batch.Queue(effect, s.name, header(r, "id"))
	}
	return tx.SendBatch(ctx, batch).Close()
}

func openSQL(t *testing.T, dsn string) *sql.DB {
	t.Helper()
	pool, err := sql.Open("postgres", dsn)
	must(t, err)
	t.Cleanup(func() { pool.Close() })
	return pool
}

// Postgres crashes while three consumers are in transactions, and events keep coming. `make test-all PART=load` runs it with 60 seconds.
func TestPostgresAway(t *testing.T) {
	t.Parallel()
	pg, err := servers.Postgres(t.Context(), "18", servers.PostgresOptions{Settings: map[string]string{"synchronous_commit": "on"}})
	must(t, err)
	t.Cleanup(func() { pg.Close() })
	db := &database{t: t, dsn: pg.DSN("postgres"), conn: connect(t, pg.DSN("postgres"))}
	plain := openSQL(t, db.dsn)
	plain.SetMaxOpenConns(4)
	db.dsn += "&pool_max_conns=12"
	pool := newInbox(t, db)
	streams := []*stream{newStream(t, 2), newStream(t, 2), newStream(t, 2)}
	var logs [3]logbook
	config := func(i, attempts int) consume.Config {
		cfg := streams[i].giveUp(attempts)
		cfg.Log = logs[i].logger()
		return cfg
	}
	a, b, c := streams[0], streams[1], streams[2]
	members := []*member{
		a.start(config(0, 3), consume.WithInbox(box.For(pool, a.name), a.bill)),
		b.run(consume.NewBatch(config(1, 1), consume.WithInboxBatch(box.ForBatch(pool, b.name), b.billAll), b.brokers)),
		c.start(config(2, 1), consume.WithInbox(box.ForSQL(plain, c.name), func(ctx context.Context, tx *sql.Tx, r *kgo.Record) error {
			_, err := tx.ExecContext(ctx, effect, c.name, header(r, "id"))
			return err
		})),
	}
	sent := 0
	send := func(n int) {
		for _, s := range streams {
			s.events(sent, sent+n)
		}
		sent += n
	}
	send(100)
	for _, s := range streams {
		s.drain(s.name)
	}
	_, err = connect(t, pg.DSN("postgres")).Exec(t.Context(), "BEGIN; LOCK effects")
	must(t, err)
	send(4)
	eventually(t, "handlers are in the middle of their work", func() bool {
		return db.query("SELECT (count(*) > 8)::text FROM pg_locks WHERE NOT granted") == "true"
	})
	must(t, pg.Kill())
	for end := time.Now().Add(*outage); time.Now().Before(end); <-time.After(100 * time.Millisecond) {
		send(20)
	}
	for _, m := range members {
		m.awaitNotReady(t, "not ready")
	}
	must(t, pg.Start(t.Context()))
	db.conn = connect(t, pg.DSN("postgres"))
	for i, s := range streams {
		s.outcome(db, sent, 0)
		members[i].awaitReady(t)
		members[i].stop(t)
		lines := strings.Count(logs[i].String(), "\n")
		t.Logf("%d log lines for %v:\n%s", lines, *outage, &logs[i])
		if lines == 0 || lines > 20 {
			t.Error("want 1 to 20 log lines")
		}
	}
}

// 100 handlers share four connections, so most wait for longer than the timeout.
func TestWaitingForAConnectionCostsNoAttempt(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"WithInbox", "Handle", "too many clients"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, s := newDatabase(t, newest, ""), newStream(t, 1)
			limited := openSQL(t, changed(t, db.dsn, func(u *url.URL) { u.User = url.User(db.name) }))
			db.dsn += "&pool_max_conns=4"
			pool := newInbox(t, db)
			db.exec(fmt.Sprintf("CREATE ROLE %s LOGIN CONNECTION LIMIT 8; GRANT ALL ON inbox, effects TO %[1]s", db.name))
			slowly := func(ctx context.Context, tx pgx.Tx, r *kgo.Record) error {
				<-time.After(200 * time.Millisecond)
				return s.bill(ctx, tx, r)
			}
			cfg := s.giveUp(2)
			cfg.Timeout, cfg.MaxBackoff = 2*time.Second, time.Second
			s.events(0, 120)
			defer s.start(cfg, map[string]consume.Handler{
				"WithInbox": consume.WithInbox(box.For(pool, "billing"), slowly),
				"Handle": func(ctx context.Context, r *kgo.Record) error {
					_, err := box.Handle(ctx, pool, "billing", header(r, "id"), func(tx pgx.Tx) error { return slowly(ctx, tx, r) })
					return err
				},
				"too many clients": consume.WithInbox(box.ForSQL(limited, "billing"), func(ctx context.Context, tx *sql.Tx, r *kgo.Record) error {
					<-time.After(200 * time.Millisecond)
					_, err := tx.ExecContext(ctx, effect, s.name, header(r, "id"))
					return err
				}),
			}[name]).stop(t)
			s.outcome(db, 120, 0)
		})
	}
}

// What looks like an outage, but is the fault of one event, still makes a dead letter, and only that one.
func TestOneBadEventAmongGoodOnes(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 100} {
		t.Run(fmt.Sprint("batches of ", size), func(t *testing.T) {
			t.Parallel()
			db, s := newDatabase(t, newest, ""), newStream(t, 1)
			pool := newInbox(t, db)
			bad := []string{"", "zero\x00", "\xff", fmt.Sprintf("%x", incompressible()), "slow", "hangs up", "fails"}
			for i, id := range bad {
				s.events(i*30, i*30+40) // with duplicates
				s.send(fmt.Sprint(i*30+35), id, nil)
			}
			cfg := s.giveUp(3)
			cfg.BatchSize, cfg.Timeout, cfg.Concurrency = size, time.Second, 3
			handle := consume.WithInboxBatch(box.ForBatch(pool, "billing"), func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
				err := s.billAll(ctx, tx, records)
				for _, r := range records {
					switch header(r, "id") {
					case "slow":
						<-ctx.Done()
						return tx.Conn().Ping(ctx)
					case "hangs up":
						return tx.Conn().Close(ctx)
					case "fails":
						return errors.New("a bug")
					}
				}
				return err
			})
			defer s.run(consume.NewBatch(cfg, handle, s.brokers)).stop(t)
			s.outcome(db, 220, len(bad))
		})
	}
}

// Each attempt, each restart within the inbox, the retry topic and the dead letter have the record as it was fetched.
func TestAHandlerChangesItsRecord(t *testing.T) {
	t.Parallel()
	db, s := newDatabase(t, newest, ""), newStream(t, 1)
	pool := newInbox(t, db)
	cfg := s.giveUp(3)
	cfg.RetryDelays = []time.Duration{0}
	s.create(s.name+".retry.1", 1, nil)
	s.send("key", "1", []byte("12345value"))
	ruin := func(r *kgo.Record) {
		equal(t, "record", fmt.Sprintf("%s %s %s", r.Key, r.Value, header(r, "id")), "key 12345value 1")
		clear(r.Key)
		clear(r.Headers[0].Value)
		r.Value, r.Topic = r.Value[5:], "other"
	}
	calls := new(tally)
	inner := consume.WithInbox(box.For(pool, "billing"), func(_ context.Context, _ pgx.Tx, r *kgo.Record) error {
		ruin(r)
		switch calls.Add(1) {
		case 1:
			return &pgconn.PgError{Code: "40P01"}
		case 2:
			panic("a bug")
		case 3, 5:
			runtime.Goexit()
		}
		return errors.New("a bug")
	})
	defer s.start(cfg, func(ctx context.Context, r *kgo.Record) error { defer ruin(r); return inner(ctx, r) }).stop(t)
	s.awaitCommit(s.name+".retry.1", 1)
	letter := db.records(cfg.DeadLetters)[0]
	equal(t, "origin and attempts", header(letter, subscribe.HeaderTopic)+" "+header(letter, subscribe.HeaderAttempts), s.name+" 4")
	ruin(letter)
}
