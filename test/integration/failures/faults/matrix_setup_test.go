//go:build faults

package faults

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/testkit/world"
)

// addTables adds tables to the publication while others write to them, as a deployment does: init beside the old bridge, then a new
// bridge. What begins after the old one has ended must arrive by itself; reconcile finds the rest, and nothing is lost.
func addTables(f *faultRun) {
	for _, version := range []string{"14", "18"} {
		admin := world.AdminDSN(f.T, version)
		w := world.New(f.T, admin, nil)
		r := w.Run("")
		var tables []string
		late := map[string]bool{} // events that begin after the old bridge has ended
		for round := range 5 {
			table := fmt.Sprint("added", round)
			tables = append(tables, table)
			w.Exec("CREATE TABLE " + table + " (LIKE outbox INCLUDING ALL)")
			writers := startTableWriters(w, table, 4)
			r.AwaitState("streaming")
			w.Configure(tables...)
			w.Commands().Init()
			r.Drain()
			writers.late.Store(true)
			r = w.Run("")
			r.AwaitState("streaming")
			maps.Copy(late, writers.stop())
		}
		w.AwaitCaughtUp()
		held := map[string]bool{}
		hold := func(r *kgo.Record) { held[world.Header(r, "id")] = true }
		w.EachRecord(hold)
		for id := range late {
			if !held[id] {
				f.Errorf("Postgres %s: event %s is lost", version, id)
			}
		}
		result, err := reconcile.Run(f.Context(), reconcile.Options{
			DB: w.Open(), Repair: true, MaxRepair: 1 << 20, Memory: 1 << 20, Dir: f.TempDir(), Timeout: world.Patience,
		})
		if err != nil {
			f.Fatal(err)
		}
		r.Drain() // not earlier: reconcile waits for the slot, and even an idle server writes WAL
		w.EachRecord(hold)
		if c := result.Total; c.Repaired != c.Missing || int64(len(held)) != c.Rows {
			f.Errorf("Postgres %s: %+v, and the topics hold %d events", version, c, len(held))
		}
		f.note("%s: %d events, %d of them late, %d older ones repaired", version, result.Total.Rows, len(late), result.Total.Repaired)
	}
}

// tableWriters write to a table in transactions of several rows, which overlap.
type tableWriters struct {
	late atomic.Bool // which of their events stop returns: those that begin from now on
	end  context.CancelFunc
	wg   sync.WaitGroup
	mu   sync.Mutex
	ids  map[string]bool
}

func startTableWriters(w *world.World, table string, n int) *tableWriters {
	ctx, end := context.WithCancel(w.T.Context())
	t := &tableWriters{end: end, ids: map[string]bool{}}
	for range n {
		conn := w.Postgres().Another()
		t.wg.Go(func() {
			for ctx.Err() == nil {
				late, ids := t.late.Load(), []string(nil)
				err := pgx.BeginFunc(context.Background(), conn, func(tx pgx.Tx) error {
					for range 3 {
						var id string
						if err := tx.QueryRow(context.Background(), "INSERT INTO "+table+" (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'T', '1') RETURNING id::text").Scan(&id); err != nil {
							return err
						}
						ids = append(ids, id)
						<-time.After(10 * time.Millisecond) // of a transaction that does something besides
					}
					return nil
				})
				if err != nil {
					w.T.Error(err)
					return
				}
				if late {
					t.mu.Lock()
					for _, id := range ids {
						t.ids[id] = true
					}
					t.mu.Unlock()
				}
			}
		})
	}
	return t
}

// stop ends the writers and returns their late events.
func (t *tableWriters) stop() map[string]bool {
	t.end()
	t.wg.Wait()
	return t.ids
}
