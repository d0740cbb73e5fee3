package integration

import (
	"net/http"
	"testing"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/replication"
)

// Step 1 of docs/moving.md, with the configuration of the bridge that runs beside it.
func TestUntilBesideARunningBridge(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	address := freeAddr(t)
	file := w.configFile(address)
	leader := walferry(t, "run", "--config", file)
	leader.awaitStreaming()
	want := w.orders(3)
	walferry(t, "run", "--config", file, "--until-lsn", w.walEnd()).exit(0)
	w.mustPublish("order", want)
	awaitAnswer(t, "http://"+address+"/healthz", http.StatusOK)
	leader.terminate()
}

// With the state in Postgres, an idle bridge rarely confirms, unless it is asked to.
func TestUntilBesideAnIdleBridge(t *testing.T) {
	w := newWorld(t, newest(t), stateInPostgres(t))
	leader := w.run("")
	leader.awaitState(bridge.Streaming)
	w.drainAll()
	if n := leader.bridge.Status().Sessions; n != 1 {
		t.Errorf("the leader had %d sessions, want 1", n)
	}
}

// What a reader confirms without writing checkpoints was not published.
func TestUntilBesideAnotherReader(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	w.order("k", "1")
	end := w.walEnd()
	w.exec("SELECT pg_replication_slot_advance($1, $2::pg_lsn)", w.prefix, end)
	conn := w.another()
	stream, err := replication.Open(t.Context(), replication.Config{Conn: conn.Config(), Slot: w.prefix, Publication: "walferry"}, conn)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close(t.Context())
	mustSay(t, asError(t, w.run(end).wait()), bridge.Gap, "has confirmed more than the checkpoint covers")
}
