package main

import (
	"bytes"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/natsclient"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// With AS_CONSUMER, the test's binary is the consumer.
func TestMain(m *testing.M) {
	if os.Getenv("AS_CONSUMER") != "" {
		commitInterval = 200 * time.Millisecond
		main()
		return
	}
	os.Exit(site.Main(m))
}

func TestEachEventOnceAndInOrderUnderKills(t *testing.T) {
	s := site.New(t)
	cluster, err := servers.NATS(t.Context(), servers.NATSOptions{})
	s.Check(err)
	t.Cleanup(func() { cluster.Close() })
	s.Configure(`
databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: walferry, outbox: [{table: outbox}]}]
sink: {nats: {url: '` + cluster.URL() + `'}}`)
	s.Do(0, "init")
	// One event always fails, and the first that gets past that check fails twice.
	s.Exec(schema + `; CREATE SEQUENCE tries; ALTER TABLE history ADD CONSTRAINT twice CHECK (nextval('tries') > 2)`)
	s.Exec(site.InsertOutbox, "bad", `"no object"`)

	start := func() (kill func()) {
		consumer := exec.CommandContext(t.Context(), os.Args[0])
		consumer.Env, consumer.Stderr = append(os.Environ(), "AS_CONSUMER=1", "DSN="+s.DSN, "NATS_URL="+cluster.URL()), t.Output()
		s.Check(consumer.Start())
		kill = func() { _, _ = consumer.Process.Kill(), consumer.Wait() }
		t.Cleanup(kill)
		return kill
	}
	progress := func() {
		s.AwaitQuery("true", "SELECT count(*) > $1 FROM history", s.Query("SELECT count(*) + 20 FROM history"))
	}
	bridge, load := s.Run(), s.Load(site.InsertOutbox, 100)
	for round := range 10 {
		kill := start()
		switch progress(); round {
		case 2, 7:
			bridge.Kill()
			bridge = s.Run()
		case 5:
			s.Check(cluster.Kill())
			s.Check(cluster.Start(t.Context()))
			progress()
		}
		kill()
	}
	start()
	proof := load.Prove(func() [][]byte {
		return bytes.Split([]byte(s.Query(`SELECT string_agg(event::text, '|' ORDER BY n) FROM history`)), []byte("|"))
	})
	if len(proof.Duplicated) > 0 {
		t.Errorf("%v, want no duplicate", proof)
	}

	js := natsclient.Connect(t, cluster.URL())
	dead, err := js.Stream(t.Context(), deadLetters)
	s.Check(err)
	site.Await(t, "the dead letter", func() error {
		_, err := dead.GetMsg(t.Context(), 1)
		return err
	})
	_, err = dead.Info(t.Context())
	s.Check(err)
	letter, err := dead.GetMsg(t.Context(), 1)
	s.Check(err)
	if dead.CachedInfo().State.Msgs != 1 || string(letter.Data) != `"no object"` {
		t.Errorf("got %d dead letters, the first with %s, want only the event that always fails", dead.CachedInfo().State.Msgs, letter.Data)
	}
}
