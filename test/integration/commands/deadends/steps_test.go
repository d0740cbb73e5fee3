package deadends

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/creack/pty"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// takeStep runs the next step of status exactly as it is given, with these further arguments. It must be this subcommand.
func (s *shop) takeStep(name string, more ...string) (stdout string) {
	s.T.Helper()
	next := s.askStatus()
	if next.name() != name {
		s.T.Fatalf("got the step %+v, want walferry %s", next, name)
	}
	p := s.Bare(slices.Concat(next.Command[1:], more)...)
	p.Exit(0)
	return p.Stdout()
}

func TestAllNameTheSameCommandForAHalt(t *testing.T) {
	inEachCell(t, func(s *shop) {
		s.Use(site.Keys{Table: "order_column: seq", Sink: "max_record: 1KiB"})
		s.Write("h1!")
		s.write(1)
		bridge := s.Run()
		status := bridge.AwaitState("failed")
		want := s.askStatus().Command
		if len(want) < 3 || want[2] != "add" {
			s.T.Fatalf("status advises %q", want)
		}
		position := want[len(want)-1]
		short := "walferry dlq add --database " + s.Name + " " + position

		var shown []struct{ Next step }
		s.Check(json.Unmarshal([]byte(s.Do(0, "dlq show --json")), &shown))
		if got := shown[0].Next.Command; !slices.Equal(got, want) {
			s.T.Errorf("dlq show advises %q, and status %q", got, want)
		}
		_, page := bridge.Get("/")
		hint, _ := status["hint"].(string)
		for name, text := range map[string]string{"the page": page, "/status": hint, "doctor": s.Do(1, "doctor"), "status": s.Do(1, "status")} {
			if !strings.Contains(text, short) {
				s.T.Errorf("%s does not advise %s:\n%s", name, short, text)
			}
		}

		s.Do(1, "repair --yes", short)
		s.Do(1, "status --config "+s.Path, strings.Join(want, " "))

		s.Check(bridge.Cmd.Process.Signal(syscall.SIGTERM))
		bridge.Wait()
		s.takeStep("dlq")
		if next := s.askStatus(); next.name() != "run" {
			s.T.Errorf("after the decision, status advises %+v", next)
		}
		s.Run()
		s.awaitUnsent("h1!")
	})
}

func TestAPauseOutlastsARepair(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*shop){
		"slot":        (*shop).dropSlot,
		"publication": func(s *shop) { s.Exec("DROP PUBLICATION p") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, cell{site.WAL, "webhook"})
			s.Do(0, "pause")
			s.Run().AwaitState("paused")
			s.write(1)
			fault(s)
			s.write(1)
			if said := s.takeStep("repair", "--yes", "--backfill"); !strings.Contains(said, "`walferry resume --config ") {
				t.Errorf("repair does not name the pause:\n%s", said)
			}
			s.takeStep("resume")
			s.write(1)
			s.awaitRows()
		})
	}
}

func TestRowsThatARepairLeavesOutRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	s := newShop(t, cell{site.WAL, "webhook"})
	s.Exec("TRUNCATE outbox; ALTER TABLE outbox ADD created_at timestamptz NOT NULL DEFAULT now(); CREATE INDEX ON outbox (created_at)")
	s.Use(site.Keys{Database: "audit: true", Table: "order_column: seq, time_column: created_at"})
	bridge := s.flowsAgain()
	s.Do(0, "repair --yes")
	s.Do(0, "audit", "verified")
	bridge.Stop()
	s.Exec("DROP PUBLICATION p")
	s.Write("p1")
	s.Do(0, "repair --yes --no-backfill", "gives up 1 row")
	s.Run()
	s.write(1)
	s.awaitUnsent("p1")
	s.Do(0, "audit")
}

// refusing returns a webhook that answers an event with this text with 503.
func refusing(text string) func(*site.Site) site.Broker {
	return func(s *site.Site) site.Broker {
		e := brokers.NewEndpoint(s, nil)
		e.SetJudge(func(_ http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
			if strings.Contains(string(events[0].Value), text) {
				return http.StatusServiceUnavailable
			}
			return http.StatusOK
		})
		return e
	}
}

func TestAPolledEventThatKeepsFailingCanBeCorrected(t *testing.T) {
	t.Parallel()
	s := newShopOn(t, cell{site.Polling, "webhook"}, refusing("bad"))
	bridge := s.Run()
	s.Write("bad")
	s.AwaitDo(0, "dlq show", "failing at event", "correct the row or delete it, and restart walferry")
	s.Exec(`UPDATE outbox SET payload = '"good"' WHERE payload::text = '"bad"'`)
	bridge.Kill()
	s.flowsAgain()
}

func TestANewTableIsNoDamage(t *testing.T) {
	t.Parallel()
	s := newShop(t, cell{site.WAL, "webhook"})
	s.Exec("CREATE TABLE second (LIKE outbox INCLUDING ALL)")
	s.Use(site.Keys{Table: "order_column: seq}, {table: second"})
	s.Do(1, "run", "`walferry init` adds it")
	s.takeStep("init")
	s.Run()
	s.write(1)
	s.awaitRows()
}

// lonelyFile is a file without a store.
type lonelyFile struct{ site.Broker }

func (f lonelyFile) Keys() site.Keys { return site.Keys{Sink: f.Broker.Keys().Sink} }

func newLonelyShop(t *testing.T, source site.Source) *shop {
	return newShopOn(t, cell{source, "file"}, func(s *site.Site) site.Broker { return lonelyFile{brokers.File(s)} })
}

func TestWithoutAStoreNoStepOfAPollerIsARepair(t *testing.T) {
	t.Parallel()
	s := newLonelyShop(t, site.Polling)
	s.Exec("DROP TABLE outbox; " + migration)
	p := s.Run()
	p.Wait()
	if last := lastLine(p.Output()); !strings.Contains(last, "`walferry init") || strings.Contains(last, "`walferry repair") {
		t.Errorf("run says: %s", last)
	}
	s.takeStep("init")
	s.Run().AwaitState("streaming")
	s.write(1)
	s.awaitRows()
}

func TestWithoutAStoreADroppedSlotIsRepaired(t *testing.T) {
	t.Parallel()
	s := newLonelyShop(t, site.WAL)
	s.dropSlot()
	s.write(1)
	s.Do(67, "run", "`walferry repair`")
	s.takeStep("repair", "--yes")
	s.flowsAgain()
}

func TestWithoutAStoreALostSlotIsRepaired(t *testing.T) {
	t.Parallel()
	s := shopWithALostSlot(t)
	s.takeStep("repair", "--yes")
	s.flowsAgain()
}

func TestWithAStreamALostSlotIsDroppedFirst(t *testing.T) {
	t.Parallel()
	s := shopWithALostSlot(t)
	world.ReplaceInFile(t, s.Path, s.Broker.Keys().Sink, "file: /dev/null")
	next := s.askStatus()
	s.Do(66, "run", next.SQL)
	s.Exec(next.SQL)
	s.Bare(next.Command[1:]...).Exit(0)
	s.Run().AwaitState("streaming")
}

// shopWithALostSlot returns a shop with a lonelyFile, whose server has removed the WAL of its slot.
func shopWithALostSlot(t *testing.T) *shop {
	pg := site.Postgres(t, servers.PostgresOptions{})
	s := &shop{Deployment: &site.Deployment{Site: site.On(t, pg), Source: site.WAL}}
	s.Broker = lonelyFile{brokers.File(s.Site)}
	s.Exec(migration)
	s.SetUp()
	s.Exec("ALTER SYSTEM SET max_slot_wal_keep_size = 0")
	s.Exec("SELECT pg_reload_conf()")
	site.Await(t, "the loss of the slot", func() error {
		s.Exec("SELECT pg_logical_emit_message(false, 'other', ''), pg_switch_wal()")
		s.Exec("CHECKPOINT")
		if state := s.Query("SELECT wal_status FROM pg_replication_slots"); state != "lost" {
			return errors.New("it is " + state)
		}
		return nil
	})
	s.Exec("ALTER SYSTEM RESET max_slot_wal_keep_size")
	s.Exec("SELECT pg_reload_conf()")
	return s
}

func TestRepairAsksInATerminal(t *testing.T) {
	t.Parallel()
	for answer, unsent := range map[string][]string{"y": nil, "n": {"p1"}} {
		t.Run(answer, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, cell{site.WAL, "webhook"})
			s.resetSchema()
			s.Write("p1")
			keyboard, terminal, err := pty.Open()
			s.Check(err)
			defer keyboard.Close()
			defer terminal.Close()
			cmd := exec.Command(s.Binary, "repair", "-c", s.Path)
			cmd.Stdin = terminal
			cmd.Env = append(cmd.Environ(), "SITE_ADMIN=127.0.0.1:0")
			p := site.Launch(t, cmd, io.Discard)
			for _, exchange := range [][2]string{{"Publish these rows?", answer}, {"Repair?", "y"}} {
				p.AwaitOutput(exchange[0])
				_, err := keyboard.WriteString(exchange[1] + "\n")
				s.Check(err)
			}
			p.Exit(0)
			s.Run()
			s.write(1)
			s.awaitUnsent(unsent...)
		})
	}
}

func TestRunWithRecoverKeepsASlotThatCannotBeRead(t *testing.T) {
	t.Parallel()
	s := newShop(t, cell{site.WAL, "webhook"})
	s.Exec("DROP PUBLICATION p")
	s.write(1)
	s.Exec("CREATE PUBLICATION p FOR TABLE outbox")
	s.Write("d1")
	s.Exec("DELETE FROM outbox")
	const slot = "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = $1"
	before := s.Query(slot, s.Name)
	for range 2 { // a supervisor starts it again
		p := s.Run("--recover")
		if code := p.Wait(); code == 0 || stepIn(lastLine(p.Output())).name() != "repair" {
			t.Fatalf("got exit code %d, and %s", code, lastLine(p.Output()))
		}
	}
	if after := s.Query(slot, s.Name); after != before {
		t.Errorf("the slot is at %q, and was at %s", after, before)
	}
	s.takeStep("repair", "--yes")
	s.Run()
	s.write(1)
	s.awaitRows()
}
