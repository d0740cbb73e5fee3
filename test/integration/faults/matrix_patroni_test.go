//go:build faults

package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// recipe returns the block of code in a page of the docs that begins with these words, for the world's slot and database.
func recipe(w *world.World, page, begins string) string {
	w.T.Helper()
	text, err := os.ReadFile("../../../docs/guides/" + page)
	if err != nil {
		w.T.Fatal(err)
	}
	block := regexp.MustCompile("(?s)```\\w+\n( *" + regexp.QuoteMeta(begins) + ".*?)```").FindSubmatch(text)
	if block == nil {
		w.T.Fatalf("docs/guides/%s has no block that begins with %q", page, begins)
	}
	return strings.NewReplacer("walferry_shop", w.Prefix, "shop", w.Prefix).Replace(string(block[1]))
}

// underPatroni is a world with retain on a cluster of Patroni.
type underPatroni struct {
	*world.World
	cluster *servers.PatroniCluster
}

func newUnderPatroni(t *testing.T, version string) underPatroni {
	t.Helper()
	cluster, err := servers.Patroni(context.Background(), version)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of node0:\n%s\nlog of node1:\n%s", cluster.NodeLog(0), cluster.NodeLog(1))
		}
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	})
	return underPatroni{world.Bare(t, cluster.DSN(), "", world.RetainsAnHour), cluster}
}

func (p underPatroni) patronictl(input string, args ...string) {
	p.T.Helper()
	if err := p.cluster.Control(p.T.Context(), input, args...); err != nil {
		p.T.Fatal(err)
	}
}

// apply puts a recipe into Patroni's dynamic configuration. A setting goes with it, which shows when the primary has read both.
func (p underPatroni) apply(begins string) {
	p.T.Helper()
	p.patronictl(recipe(p.World, "high-availability.md", begins), "edit-config", "--apply", "-", "--pg", "work_mem=5MB")
	world.Await(p.T, "Patroni to read its configuration", func() error {
		if got := p.Query("SHOW work_mem"); got != "5MB" {
			return errors.New("work_mem is " + got)
		}
		return nil
	})
}

// switchTo makes a node the primary, as soon as Patroni agrees.
func (p underPatroni) switchTo(node int) {
	p.T.Helper()
	p.Postgres().AwaitStandby() // Patroni also promotes one that has not reconnected yet, and so loses transactions
	world.Await(p.T, "a switchover", func() error {
		return p.cluster.Control(p.T.Context(), "", "switchover", fmt.Sprint("--candidate=node", node))
	})
	p.Postgres().Reconnect()
}

// awaitCopies waits until a standby has both slots, and has advanced the bridge's to where it is now.
func (p underPatroni) awaitCopies(node int) {
	p.T.Helper()
	now := p.Postgres().Confirmed()
	world.Await(p.T, "copies of the slots", func() error {
		conn, err := pgx.Connect(p.T.Context(), "postgres://postgres@"+p.cluster.Addr(node)+"/postgres?sslmode=disable")
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(context.Background()) }()
		var copies int
		err = conn.QueryRow(p.T.Context(), `SELECT count(*) FROM pg_replication_slots WHERE pg_is_in_recovery()
			AND (slot_name = $1 AND confirmed_flush_lsn >= $2::pg_lsn OR slot_name = $1 || '_retain')`, p.Prefix, now.String()).Scan(&copies)
		if err == nil && copies != 2 {
			err = fmt.Errorf("it has %d of 2", copies)
		}
		return err
	})
	p.Commands().DoctorSays("ok standby: " + p.cluster.Addr(node) + " has a copy")
}

// patroniSwitchesOver follows the recipe with permanent slots. On Postgres 17 it begins with slots that have failover.
func patroniSwitchesOver(f *faultRun) {
	for _, version := range []string{"15", "17"} {
		f.Run(version, func(t *testing.T) {
			p := newUnderPatroni(t, version)
			p.apply("ignore_slots:")
			p.Setup()
			world.Await(t, "doctor to miss the copy", func() error {
				if _, all := p.Commands().Doctor(0); !strings.Contains(all, "warning standby: "+p.cluster.Addr(1)+" lacks slot") {
					return errors.New(all)
				}
				return nil
			})
			p.Cfg.Databases[0].SlotWithoutFailover = true
			p.Setup()
			p.apply("slots:")
			r := p.Run("")
			l := p.StartLoad(world.NewSeed(t))
			for _, node := range []int{1, 0} {
				l.More(200)
				p.awaitCopies(node)
				p.switchTo(node)
				f.recovered(p.World, time.Now(), p.Postgres().InsertLSN())
			}
			l.More(200)
			a := l.Inspect(func(*kgo.Record) {})
			f.events, f.duplicates = f.events+len(a.First), f.duplicates+a.Duplicates()
			r.Drain()
			p.Commands().DoctorSays("ok retention slot")
		})
	}
}

// patroniIgnoresSlots follows the recipe that only keeps the slots on the primary.
func patroniIgnoresSlots(f *faultRun) {
	p := newUnderPatroni(f.T, "15")
	p.apply("ignore_slots:")
	p.Setup()
	want := p.Order("k", "1")
	p.Exec("SELECT pg_create_logical_replication_slot('unknown', 'pgoutput')")
	p.patronictl("", "restart", "test", "node0")
	p.Postgres().Reconnect()
	world.Await(f.T, "Patroni to drop the slot that it does not know, and no other", func() error {
		got := p.Query("SELECT coalesce(string_agg(slot_name, ' ' ORDER BY slot_name), '') FROM pg_replication_slots WHERE slot_type = 'logical'")
		if got != p.Prefix+" "+p.Prefix+"_retain" {
			return errors.New("there are " + got)
		}
		return nil
	})
	p.DrainAll()
	missing := p.Order("k", "2")
	p.switchTo(1)
	p.MustStop(bridge.Gap, "does not exist any more", "Patroni")
	p.Commands().Recover().MustSend(f.T, missing)
	want = world.Concat(want, missing, p.Order("k", "3"))
	p.DrainAll()
	p.MustPublish("order", want)
}
