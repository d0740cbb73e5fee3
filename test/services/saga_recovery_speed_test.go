//go:build speed

package services

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/saga"
)

// BenchmarkRecovery is TestSagaRecoversUnderLoad in real time, through walferry and JetStream.
func BenchmarkRecovery(b *testing.B) {
	for _, away := range []string{"participant", "walferry"} {
		b.Run(away, func(b *testing.B) { recoverInRealTime(b, away) })
	}
}

func recoverInRealTime(b *testing.B, away string) {
	const (
		tick    = 200 * time.Millisecond
		timeout = ticksPerTimeout * tick
		outage  = outageTicks * tick
		last    = outage + measuredTicks*tick
	)
	bank := newBank(newDatabase(b, newest, ""), "a")
	bank.fail = func(string) error {
		time.Sleep(tick)
		return nil
	}
	coordinator, replies := deploy[transfer](bank)
	move, err := saga.Define(coordinator, saga.Definition[transfer]{Name: "move", Steps: []saga.Step{{Name: "a", To: "bank", Timeout: timeout}}})
	must(b, err)
	broker := newJetStream(b, 1)
	w := bank.initWith("outbox: [{table: public.outbox, headers: {eventType: type}}]", "sink: {nats: {url: '"+broker.cluster.URL()+"'}}")

	ctx, stop := context.WithCancel(b.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	run := func(name string, service func(context.Context) error) {
		running.Go(func() {
			if name == away {
				time.Sleep(outage)
			}
			if err := service(ctx); err != nil {
				b.Errorf("%s: %v", name, err)
			}
		})
	}
	consume := func(name, topic string, concurrency int, router *subscribe.Router) {
		consumer, err := broker.consumer(subscribe.Config{Group: name, Topics: []string{topic}, Concurrency: concurrency, Log: bank.cfg.Log}, router.Handle)
		must(b, err)
		run(name, consumer.Run)
	}
	running.Go(func() { coordinator.Run(ctx) })
	run("walferry", bridge.New(wiring.Process{}, bridge.Options{Settings: w.entry.Settings}).Run)
	consume("coordinator", "outbox.event.move", 2, replies)
	consume("participant", "outbox.event.bank", 1, &bank.router)

	began := time.Now()
	for due := time.Duration(0); due < last+2*timeout; due += tick * 5 / 3 {
		time.Sleep(time.Until(began.Add(due)))
		period := "after"
		switch {
		case due < outage:
			period = "during"
		case due >= last:
			period = "load"
		}
		must(b, bank.commit(func(ctx context.Context, tx pgx.Tx) error {
			_, err := move.Start(ctx, tx, fmt.Sprint(period, due), transfer{Receipts: bank.receipts})
			return err
		}))
	}
	var started, completed int
	must(b, bank.conn.QueryRow(ctx, `SELECT count(*), count(*) FILTER (WHERE state = 'completed' AND finished_at <= started_at + $1)
		FROM saga_instances WHERE id LIKE 'after%'`, 2*timeout).Scan(&started, &completed))
	b.Logf("%d of %d new sagas completed within two timeouts; of those during the outage: %s; %s steps ran and were undone", completed, started,
		bank.query("SELECT string_agg(n || ' ' || state, ', ') FROM (SELECT state, count(*) n FROM saga_instances WHERE id LIKE 'during%' GROUP BY state) s"),
		bank.query("SELECT count(*)::text FROM calls WHERE call LIKE 'undo%'"))
	if completed*100 < started*95 {
		b.Error("want at least 95 %")
	}
}
