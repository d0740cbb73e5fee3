//go:build faults

package integration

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
)

// recipe returns the block of code in a page of the docs that begins with these words, for the world's slot and database.
func (w *world) recipe(page, begins string) string {
	w.t.Helper()
	text, err := os.ReadFile("../../docs/" + page)
	if err != nil {
		w.t.Fatal(err)
	}
	block := regexp.MustCompile("(?s)```\\w+\n( *" + regexp.QuoteMeta(begins) + ".*?)```").FindSubmatch(text)
	if block == nil {
		w.t.Fatalf("docs/%s has no block that begins with %q", page, begins)
	}
	return strings.NewReplacer("walferry", w.prefix, "shop", w.prefix).Replace(string(block[1]))
}

// underPatroni is a world with retain on a cluster of Patroni.
type underPatroni struct {
	*world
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
	return underPatroni{bareWorld(t, cluster.DSN(), "", retainsAnHour), cluster}
}

func (p underPatroni) patronictl(input string, args ...string) {
	p.t.Helper()
	if err := p.cluster.Control(p.t.Context(), input, args...); err != nil {
		p.t.Fatal(err)
	}
}

// apply puts a recipe into Patroni's dynamic configuration. A setting goes with it, which shows when the primary has read both.
func (p underPatroni) apply(begins string) {
	p.t.Helper()
	p.patronictl(p.recipe("high-availability.md", begins), "edit-config", "--apply", "-", "--pg", "work_mem=5MB")
	await(p.t, "Patroni to read its configuration", func() error {
		if got := p.query("SHOW work_mem"); got != "5MB" {
			return errors.New("work_mem is " + got)
		}
		return nil
	})
}

// switchTo makes a node the primary, as soon as Patroni agrees.
func (p underPatroni) switchTo(node int) {
	p.t.Helper()
	p.awaitStandby() // Patroni also promotes one that has not reconnected yet, and so loses transactions
	await(p.t, "a switchover", func() error {
		return p.cluster.Control(p.t.Context(), "", "switchover", fmt.Sprint("--candidate=node", node))
	})
	p.reconnect()
}

// awaitCopies waits until a standby has both slots, and has advanced the bridge's to where it is now.
func (p underPatroni) awaitCopies(node int) {
	p.t.Helper()
	now := p.confirmed()
	await(p.t, "copies of the slots", func() error {
		conn, err := pgx.Connect(p.t.Context(), "postgres://postgres@"+p.cluster.Addr(node)+"/postgres?sslmode=disable")
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(context.Background()) }()
		var copies int
		err = conn.QueryRow(p.t.Context(), `SELECT count(*) FROM pg_replication_slots WHERE pg_is_in_recovery()
			AND (slot_name = $1 AND confirmed_flush_lsn >= $2::pg_lsn OR slot_name = $1 || '_retain')`, p.prefix, now.String()).Scan(&copies)
		if err == nil && copies != 2 {
			err = fmt.Errorf("it has %d of 2", copies)
		}
		return err
	})
	p.doctorSays("ok standby: " + p.cluster.Addr(node) + " has a copy")
}

// patroniSwitchesOver follows the recipe with permanent slots. On Postgres 17 it begins with slots that have failover.
func patroniSwitchesOver(f *faultRun) {
	for _, version := range []string{"15", "17"} {
		f.Run(version, func(t *testing.T) {
			p := newUnderPatroni(t, version)
			p.apply("ignore_slots:")
			p.setup()
			await(t, "doctor to miss the copy", func() error {
				if _, all := p.doctor(0); !strings.Contains(all, "warning standby: "+p.cluster.Addr(1)+" lacks slot") {
					return errors.New(all)
				}
				return nil
			})
			p.cfg.Databases[0].SlotWithoutFailover = true
			p.setup()
			p.apply("slots:")
			r := p.run("")
			l := p.startLoad(newSeed(t))
			for _, node := range []int{1, 0} {
				l.more(200)
				p.awaitCopies(node)
				p.switchTo(node)
				f.recovered(p.world, time.Now(), p.insertLSN())
			}
			l.more(200)
			a := l.inspect(func(*kgo.Record) {})
			f.events, f.duplicates = f.events+len(a.first), f.duplicates+a.duplicates()
			r.drain()
			p.doctorSays("ok retention slot")
		})
	}
}

// patroniIgnoresSlots follows the recipe that only keeps the slots on the primary.
func patroniIgnoresSlots(f *faultRun) {
	p := newUnderPatroni(f.T, "15")
	p.apply("ignore_slots:")
	p.setup()
	want := p.order("k", "1")
	p.exec("SELECT pg_create_logical_replication_slot('unknown', 'pgoutput')")
	p.patronictl("", "restart", "test", "node0")
	p.reconnect()
	await(f.T, "Patroni to drop the slot that it does not know, and no other", func() error {
		got := p.query("SELECT coalesce(string_agg(slot_name, ' ' ORDER BY slot_name), '') FROM pg_replication_slots WHERE slot_type = 'logical'")
		if got != p.prefix+" "+p.prefix+"_retain" {
			return errors.New("there are " + got)
		}
		return nil
	})
	p.drainAll()
	missing := p.order("k", "2")
	p.switchTo(1)
	p.mustStop(bridge.Gap, "does not exist any more", "Patroni")
	p.recover().mustSend(f.T, missing)
	want = concat(want, missing, p.order("k", "3"))
	p.drainAll()
	p.mustPublish("order", want)
}
