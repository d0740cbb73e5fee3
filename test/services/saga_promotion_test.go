package services

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/url"
	"strconv"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

var promotionSagas = flag.Int("promotion-sagas", 2, "sagas of each kind in the tests that promote a standby")

// cluster has the coordinator of a saga on a primary with a standby. The step a charges, b waits for the payment, and c ships.
// The participants are on another server, and lose nothing.
type cluster struct {
	t                *testing.T
	participants     *bank
	coordinator      *bank
	primary, standby *servers.PG
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{t: t, participants: newBank(newDatabase(t, newest, ""), "a b c!"), primary: site.Postgres(t, servers.PostgresOptions{})}
	c.participants.failIn("do b", saga.NotYet(day))
	c.coordinator = c.participants.coordinateOn(c.primary)
	var err error
	c.standby, err = c.primary.Standby(t.Context(), servers.StandbyOptions{Slot: "standby"})
	must(t, err)
	t.Cleanup(func() { _ = c.standby.Close() })
	return c
}

// each calls fn with the ID of each saga of these kinds.
func (c *cluster) each(fn func(id string), kinds ...string) {
	for _, kind := range kinds {
		for i := range *promotionSagas {
			fn(fmt.Sprint(kind, " ", i))
		}
	}
}

func (c *cluster) start(kinds ...string) {
	c.each(func(id string) { c.coordinator.start(id, "") }, kinds...)
}

func (c *cluster) want(state saga.State, calls string, kinds ...string) {
	c.each(func(id string) { c.coordinator.want(id, state, calls) }, kinds...)
}

// pay ends the wait of these sagas, which are then shipped.
func (c *cluster) pay(kinds ...string) {
	c.participants.failIn("", nil)
	c.each(func(id string) { must(c.t, c.participants.wake(id)) }, kinds...)
	must(c.t, c.participants.engine.Tick(c.t.Context()))
	c.participants.failIn("do b", saga.NotYet(day))
	c.coordinator.exchange(nil)
}

func (c *cluster) awaitReplay() {
	var written string
	must(c.t, c.coordinator.pool.QueryRow(c.t.Context(), "SELECT pg_current_wal_flush_lsn()::text").Scan(&written))
	replica := connect(c.t, c.standby.DSN("postgres"))
	eventually(c.t, "the standby has all commits", func() bool {
		var replayed bool
		must(c.t, replica.QueryRow(c.t.Context(), "SELECT pg_last_wal_replay_lsn() >= $1::pg_lsn", written).Scan(&replayed))
		return replayed
	})
}

// switchOver runs an engine that knows both servers, while replace takes the primary away. It returns when that engine has written
// so many commands on the standby, and hands them back.
func (c *cluster) switchOver(commands int, replace func()) (questions []outbox.Record) {
	t := c.t
	both := changed(t, c.primary.DSN("postgres"), func(u *url.URL) {
		u.Host += "," + u.Hostname() + ":" + strconv.Itoa(c.standby.Port())
		u.RawQuery += "&target_session_attrs=read-write"
	})
	pool, err := pgxpool.New(t.Context(), both)
	must(t, err)
	defer pool.Close()
	engine, err := saga.NewEngine(saga.Config{DB: pool, Outbox: c.participants.cfg.Outbox, Log: c.participants.cfg.Log})
	must(t, err)
	must(t, engine.Tick(t.Context())) // it has seen the primary
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	running.Go(func() { engine.Run(ctx) })

	replica := connect(t, c.standby.DSN("postgres"))
	var earlier []string
	must(t, replica.QueryRow(ctx, "SELECT array(SELECT id::text FROM outbox)").Scan(&earlier))
	c.coordinator.pool.Close()
	replace()
	eventually(t, "each saga has asked", func() bool {
		var written int
		must(t, replica.QueryRow(ctx, "SELECT count(*) FROM outbox").Scan(&written))
		return written >= len(earlier)+commands
	})

	c.coordinator = c.participants.coordinateOn(c.standby)
	must(t, pgx.BeginFunc(ctx, replica, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "DELETE FROM outbox WHERE id::text = ANY ($1)", earlier); err != nil {
			return err
		}
		questions, err = c.participants.cfg.Outbox.Records(ctx, tx)
		return err
	}))
	equal(t, "commands", len(questions), commands)
	return questions
}

// deliverWhileCancelling lets the customers of these sagas try to cancel, before each round of messages and after the last.
func (c *cluster) deliverWhileCancelling(messages []outbox.Record, kinds ...string) {
	for {
		c.each(func(id string) {
			err := c.coordinator.cancel(id)
			if !errors.Is(err, saga.ErrTryAgain) && !errors.Is(err, saga.ErrState) {
				must(c.t, err)
			}
		}, kinds...)
		messages = append(messages, c.coordinator.Take()...)
		if len(messages) == 0 {
			return
		}
		must(c.t, c.coordinator.Deliver(messages...))
		messages = nil
	}
}

func TestSagasThroughAPlannedSwitchover(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.start("paid", "cancelled", "abandoned")
	c.coordinator.exchange(nil)
	c.start("new")
	firstCommands := c.coordinator.Take()
	due := c.coordinator.want("abandoned 0", saga.Running, "do a").Due
	c.awaitReplay()

	questions := c.switchOver(4**promotionSagas, func() {
		must(t, c.primary.Stop("fast"))
		must(t, c.standby.Promote(t.Context()))
	})
	wantError(t, c.coordinator.cancel("cancelled 0"), saga.ErrTryAgain)
	c.deliverWhileCancelling(append(firstCommands, questions...), "cancelled", "new")
	c.want(saga.Compensated, "do a, undo a", "cancelled", "new")
	c.pay("paid")
	c.want(saga.Completed, "do a, do b, do c", "paid")

	abandoned := c.coordinator.want("abandoned 0", saga.Running, "do a")
	equal(t, "time limit", abandoned.Due, due)
	equal(t, "timeouts", timesInHistory(abandoned, "timed out"), 0)
	for range 2 {
		c.want(saga.Running, "do a", "abandoned")
		c.coordinator.Advance(stepTimeout)
		c.coordinator.exchange(nil)
	}
	c.want(saga.Compensated, "do a, undo a", "abandoned")
}

func TestSagasThroughAFailoverThatLosesCommits(t *testing.T) {
	t.Parallel()
	// After its restart, the standby is younger than each row, as the same server would be after a restart.
	for name, restart := range map[string]bool{"old standby": false, "restarted standby": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t)
			c.start("shipped", "waiting", "cancelled before")
			c.coordinator.exchange(nil)
			c.start("shipped unseen")
			c.awaitReplay()
			if restart {
				must(t, c.standby.Restart(t.Context()))
				c.awaitReplay()
			}
			must(t, c.standby.Promote(t.Context())) // what the primary commits from now on is lost
			c.coordinator.exchange(nil)
			c.pay("shipped", "shipped unseen")
			c.deliverWhileCancelling(nil, "cancelled before")
			c.want(saga.Completed, "do a, do b, do c", "shipped", "shipped unseen")

			questions := c.switchOver(4**promotionSagas, func() { must(t, c.primary.Kill()) })
			c.want(saga.Running, "do a, do b, do c", "shipped", "shipped unseen")
			c.deliverWhileCancelling(questions, "shipped", "shipped unseen", "waiting", "cancelled before")
			c.want(saga.Completed, "do a, do b, do c", "shipped", "shipped unseen")
			c.want(saga.Compensated, "do a, undo a", "waiting", "cancelled before")
		})
	}
}

// timesInHistory returns how often an event has happened to a saga.
func timesInHistory(s saga.Instance[transfer], event string) (times int) {
	for _, entry := range s.History {
		if entry.Event == event {
			times += 1 + entry.Repeats
		}
	}
	return times
}
