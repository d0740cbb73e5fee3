package outage

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestKillUnderLoad(t *testing.T) {
	// Linger, so that a killed process takes events with it.
	world.KillUnderLoad(t, func(cfg *config.Config) { cfg.Kafka.Linger = 50 * time.Millisecond })
}

func TestExactlyOnceUnderKills(t *testing.T) {
	if n := world.KillUnderLoad(t, world.OnceEach); n != 0 {
		t.Errorf("%d duplicates over 20 kills, want 0", n)
	}
}

func TestTerminateUnderLoad(t *testing.T) { world.TerminateUnderLoad(t, nil) }

const bulkRows = 100_000

// bulk writes bulkRows events of one key in one transaction.
func bulk(w *world.World) {
	w.T.Helper()
	w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'bulk', 'k', 'T', jsonb_build_object('n', i, 'pad', repeat('x', 200)) FROM generate_series(1, $1::int) i`, bulkRows)
}

// checkBulk makes sure that a topic has the events of bulk, all and in order, and returns
// how many duplicates. An event 0 may come first.
func checkBulk(w *world.World) int {
	w.T.Helper()
	copies, previous, highest := 0, 0, 0
	w.EachRecord(func(r *kgo.Record) {
		text, _, _ := strings.Cut(strings.TrimPrefix(string(r.Value), `{"n": `), ",")
		n, err := strconv.Atoi(text)
		if err != nil {
			w.T.Errorf("record at %d is not of bulk: %.50s", r.Offset, r.Value)
		}
		if n > previous+1 {
			w.T.Errorf("record at %d: %d came after %d", r.Offset, n, previous)
		}
		copies, previous, highest = copies+min(n, 1), n, max(highest, n)
	})
	if highest != bulkRows {
		w.T.Errorf("the topic ends with event %d of %d", highest, bulkRows)
	}
	return copies - highest
}

// terminateInBulk sends SIGTERM in the middle of bulk's transaction and waits for exit 0.
func terminateInBulk(w *world.World) *world.Command {
	w.T.Helper()
	bulk(w)
	c := w.Daemon("")
	world.Await(w.T, "the first events", func() error {
		if n := w.Kafka().Delivered("bulk"); n < 1000 {
			return fmt.Errorf("%d are there", n)
		}
		return nil
	})
	if err := c.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		w.T.Fatal(err)
	}
	began, n := time.Now(), w.Kafka().Delivered("bulk")
	c.Exit(0)
	w.T.Logf("SIGTERM before event %d of %d, exit 0 %s later", n, bulkRows, time.Since(began).Round(time.Millisecond))
	if n == bulkRows {
		w.T.Fatal("SIGTERM came after the transaction: bulkRows is too small for this machine")
	}
	return c
}

func TestTerminateReadsABigTransactionToItsCommit(t *testing.T) {
	w := world.New(t, world.Newest(t), nil)
	c := terminateInBulk(w)
	if strings.Contains(c.Stderr(), "second time") {
		t.Errorf("a drain that was complete warns of duplicates:\n%s", c.Stderr())
	}
	if n := w.Kafka().Delivered("bulk"); n != bulkRows {
		t.Errorf("%d of %d events are in the topic", n, bulkRows)
	}
	w.DrainAll()
	if n := checkBulk(w); n != 0 {
		t.Errorf("%d duplicates: the transaction was not confirmed", n)
	}
}

func TestDrainTimeoutInABigTransaction(t *testing.T) {
	w := world.New(t, world.Newest(t), func(cfg *config.Config) { cfg.Databases[0].DrainTimeout = time.Millisecond })
	c := terminateInBulk(w)
	reports := c.LogLines(world.MayRepeat)
	if len(reports) != 1 || reports[0]["open_transaction"] != true || reports[0]["confirmed_lsn"] == nil || reports[0]["unacknowledged_events"] == nil {
		t.Errorf("report %v, want one with the open transaction", reports)
	}
	if n := w.Kafka().Delivered("bulk"); n == bulkRows {
		t.Error("the transaction was not cut")
	}
	w.DrainAll()
	t.Logf("%d duplicates", checkBulk(w))
}

func TestSecondSignalKills(t *testing.T) {
	broker := world.BreakableKafka(t)
	w := world.New(t, world.Newest(t), func(cfg *config.Config) {
		cfg.Kafka.Brokers = []string{broker.Addr()}
		cfg.Databases[0].DrainTimeout = time.Hour
	})
	admin := world.FreeAddr(t)
	c := w.Daemon(admin)
	w.Insert("k", "1")
	w.AwaitCaughtUp()
	end := world.Outage(t, broker)
	w.Insert("k", "2")
	world.AwaitStatus(t, admin, `"in_flight_events":1`)
	signal := func() {
		if err := c.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
	}
	began := time.Now()
	signal()
	signal() // of a supervisor that signals the process and its group
	const waits = "stopping: waiting up to 1h0m0s for Kafka (%s) to acknowledge 1 event; Ctrl-C again stops immediately, and may cause duplicates"
	world.Await(t, "a line that says what it waits for", func() error {
		if len(c.LogLines(fmt.Sprintf(waits, broker.Addr()))) != 1 {
			return fmt.Errorf("the log is\n%s", c.Stderr())
		}
		return nil
	})
	world.AwaitStatus(t, admin, `"state":"draining"`)
	world.Await(t, "another signal to end it", func() error {
		select {
		case <-c.Done:
			return nil
		default:
			return cmp.Or(c.Cmd.Process.Signal(syscall.SIGTERM), errors.New("it runs"))
		}
	})
	c.Exit(-1)
	if got := c.Cmd.ProcessState.Sys().(syscall.WaitStatus).Signal(); got != syscall.SIGTERM || time.Since(began) < time.Second {
		t.Errorf("it ended by signal %d after %s, want %d after a second", got, time.Since(began), syscall.SIGTERM)
	}
	end()
	w.DrainAll()
	if r := w.Records(); len(r) != 2 || string(r[1].Value) != "2" {
		t.Errorf("%d records, want the events 1 and 2", len(r))
	}
}

// Inside a large transaction the LSN that is confirmed stands still, but the status does not.
func TestTheStatusInABigTransaction(t *testing.T) {
	w := world.New(t, world.Newest(t), nil)
	bulk(w)
	committed, admin := time.Now(), world.FreeAddr(t)
	w.Daemon(admin)
	world.Await(t, "a status in the middle", func() error {
		resp, err := http.Get("http://" + admin + "/status")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		var all []monitor.Status
		if err := json.NewDecoder(resp.Body).Decode(&all); err != nil {
			return err
		}
		s, since := all[0], time.Since(committed).Seconds()
		switch {
		case s.Events == bulkRows:
			t.Fatal("the transaction was over too soon: bulkRows is too small for this machine")
		case s.Events == 0:
			return errors.New("nothing is published yet")
		case s.Behind < since-1 || s.Behind > since+1 || time.Since(s.LastEvent) > time.Second:
			return fmt.Errorf("%.1f s behind, want %.1f; last event %s ago", s.Behind, since, time.Since(s.LastEvent))
		}
		t.Logf("%d of %d events, %.1f s behind", s.Events, bulkRows, s.Behind)
		return nil
	})
}
