package deadends

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

// replaceInFile edits the configuration.
func replaceInFile(s *site.Site, before, after string) {
	s.T.Helper()
	text, err := os.ReadFile(s.Path)
	s.Check(err)
	if !strings.Contains(string(text), before) {
		s.T.Fatalf("the file does not have %q:\n%s", before, text)
	}
	s.Check(os.WriteFile(s.Path, []byte(strings.Replace(string(text), before, after, 1)), 0o600))
}

func (s *shop) expectNoStop() {
	s.T.Helper()
	p := s.Start("status")
	p.Wait()
	if got := p.Stdout(); strings.Contains(got, "stopped at") || !strings.Contains(got, "dead letters") {
		s.T.Errorf("got this status, want one without a stop:\n%s", got)
	}
}

func TestStatusSaysThatARowOfAFormerTableHasStoppedTheBridge(t *testing.T) {
	t.Parallel()
	s := newShop(t, cell{site.WAL, "nats"})
	both := "table: outbox, topic: " + s.Topic() + "}, {table: events"
	replaceInFile(s.Site, "table: outbox", both)
	s.Do(0, "init")
	bridge := s.Run()
	bridge.AwaitState("streaming")
	bridge.Stop()
	s.write(1)
	replaceInFile(s.Site, both, "table: events")
	s.Do(1, "run", "ignore.tables")
	s.awaitFreeSlot()
	s.Do(1, "status", "halted: ", "outbox", "ignore.tables")

	replaceInFile(s.Site, "table: events", both)
	if next := s.askStatus(); next.name() != "run" || next.Action != "" {
		t.Errorf("with the corrected file, got the step %+v, want only walferry run", next)
	}
	bridge = s.Run()
	s.awaitRows()
	bridge.Stop()
	s.expectNoStop()
}

// No check of status sees the file system of the bridge.
func TestAStopIsShownUntilABridgeHasRun(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling} {
		t.Run(source.Name, func(t *testing.T) {
			t.Parallel()
			s := newShopOn(t, cell{source, "file"}, brokers.File)
			events := filepath.Join(s.Dir, "events")
			s.Check(os.Rename(events, events+".away"))
			s.Check(os.Symlink(filepath.Join(s.Dir, "absent", "events"), events))
			s.Do(1, "run", "no such file")
			s.awaitFreeSlot()
			s.Do(1, "status", "halted: ", "stopped at", "no such file")

			s.Check(os.Rename(events+".away", events))
			s.Exec("CREATE INDEX ON outbox (xid)") // doctor would warn of its absence
			s.Do(0, "doctor", "stopped at")
			if next := s.askStatus(); next.name() != "run" {
				t.Errorf("got the step %+v, want it to end with walferry run", next)
			}
			bridge := s.Run()
			bridge.AwaitState("streaming")
			s.expectNoStop()
			bridge.Stop()
			s.expectNoStop()
		})
	}
}

func TestStatusNamesACheckpointThatCannotBeRead(t *testing.T) {
	t.Parallel()
	s := newShop(t, cell{site.WAL, "webhook"})
	s.Exec("UPDATE walferry_state.checkpoints SET value = '[]' WHERE key = $1", s.Name+"/"+s.Name)
	s.Do(1, "run")
	s.awaitFreeSlot()
	if next := s.askStatus(); next.name() != "doctor" {
		t.Errorf("got the step %+v, want walferry doctor", next)
	}
	s.Do(1, "doctor", "find out who wrote it")
}

// quickStart sets up what the README does.
func quickStart(t *testing.T, source string) *site.Deployment {
	s := site.New(t)
	s.Do(0, "config new --sink file --url - --source "+source+" --topic "+s.Name+".{aggregatetype} --dsn "+s.DSN)
	replaceInFile(s, "127.0.0.1:9400", "${SITE_ADMIN}")
	s.Do(0, "init")
	return &site.Deployment{Site: s}
}

const insertBadRow = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order line', '1', 'placed', '{}')"

func TestABadRowInTheQuickStart(t *testing.T) {
	t.Parallel()
	d := quickStart(t, "poll")
	d.Exec(insertBadRow)
	id := d.Query("SELECT id FROM outbox")
	d.Write("after")
	d.Do(65, "run", "correct the row or delete it", id)
	if said := d.Said(); strings.Contains(said, "walferry dlq") || strings.Contains(said, "walferry reload") {
		t.Errorf("got advice that needs a store:\n%s", said)
	}
	d.Exec("UPDATE outbox SET aggregatetype = 'line' WHERE id = $1", id)
	bridge := d.Run()
	bridge.AwaitOutput(d.Name + ".line")
	bridge.AwaitOutput(`\"after\"`)
}

func TestABadRowInTheWALWithoutAStore(t *testing.T) {
	t.Parallel()
	d := quickStart(t, "wal")
	d.Exec(insertBadRow)
	d.Write("after")
	d.Do(65, "run", "state: {store: postgres}", "`walferry run --adopt-slot`")

	replaceInFile(d.Site, `file: "-"`, "file: "+filepath.Join(d.Dir, "events")+"\nstate: {store: postgres}")
	d.Broker = brokers.File(d.Site)
	d.Run("--adopt-slot").AwaitOutput("halted")
	d.AwaitDo(1, "status", "dlq add")
	(&shop{Deployment: d}).takeStep("dlq")
	d.Expect("after")
}

func TestARowThatIsRefusedInABackfillCanBeSetAside(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	refuseB := func(_ http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
		if strings.Contains(string(events[0].Value), "b1") {
			return http.StatusUnprocessableEntity
		}
		return http.StatusOK
	}
	endpoint := brokers.NewEndpoint(s, nil)
	endpoint.SetJudge(refuseB)
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: endpoint}
	d.Exec(migration)
	d.Write("b1")
	d.Use()
	d.Do(65, "init --backfill", "on_poison: dead_letter")
	d.Use(site.Keys{Table: "on_poison: dead_letter"})
	d.Do(0, "init --backfill")
	d.Do(0, "dlq list", d.IDOf("b1"))
}
