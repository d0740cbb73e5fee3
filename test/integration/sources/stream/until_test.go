package stream

import (
	"net/http"
	"testing"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/replication"
)

// Step 1 of docs/guides/moving.md, with the configuration of the bridge that runs beside it.
func TestUntilBesideARunningBridge(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	address := world.FreeAddr(t)
	file := w.ConfigFile(address)
	leader := world.Walferry(t, "run", "--config", file)
	leader.AwaitStreaming()
	want := w.Orders(3)
	world.Walferry(t, "run", "--config", file, "--until-lsn", w.Postgres().WALEnd()).Exit(0)
	w.MustPublish("order", want)
	world.AwaitAnswer(t, "http://"+address+"/healthz", http.StatusOK)
	leader.Terminate()
}

// With the state in Postgres, an idle bridge rarely confirms, unless it is asked to.
func TestUntilBesideAnIdleBridge(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), world.StateInPostgres(t))
	leader := w.Run("")
	leader.AwaitState(monitor.Streaming)
	w.DrainAll()
	if n := leader.Bridge.Status().Sessions; n != 1 {
		t.Errorf("the leader had %d sessions, want 1", n)
	}
}

// What a reader confirms without writing checkpoints was not published.
func TestUntilBesideAnotherReader(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	w.Order("k", "1")
	end := w.Postgres().WALEnd()
	w.Exec("SELECT pg_replication_slot_advance($1, $2::pg_lsn)", w.Prefix, end)
	conn := w.Postgres().Another()
	stream, err := replication.Open(t.Context(), replication.Config{Conn: pg.TargetOf(conn), Slot: w.Prefix, Publication: "walferry"}, conn)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close(t.Context())
	world.MustSay(t, world.AsError(t, w.Run(end).Wait()), bridge.Gap, "has confirmed more than the checkpoint covers")
}
