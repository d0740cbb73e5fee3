//go:build rabbitmq

package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// With AS_CONSUMER, the test's binary is the consumer.
func TestMain(m *testing.M) {
	if os.Getenv("AS_CONSUMER") != "" {
		main()
		return
	}
	os.Exit(site.Main(m))
}

func TestEachEventOnceAndInOrderUnderKills(t *testing.T) {
	rabbit, err := servers.RabbitMQ(t.Context(), servers.RabbitOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { rabbit.Close() })
	s := site.New(t)
	s.Configure(fmt.Sprintf(`
databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: walferry, outbox: [{table: outbox}]}]
sink: {rabbitmq: {url: %q}}`, rabbit.URL()))
	s.Do(0, "init")
	// An event fails twice, and another one always.
	s.Exec(schema + `; CREATE SEQUENCE tries; ALTER TABLE history ADD CHECK (CASE WHEN event ->> 'seq' = '7' THEN nextval('tries') > 2 END)`)
	s.Exec(site.InsertOutbox, "bad", `"no object"`)

	start := func() (kill func()) {
		consumer := exec.CommandContext(t.Context(), os.Args[0])
		consumer.Env, consumer.Stderr = append(os.Environ(), "AS_CONSUMER=1", "DSN="+s.DSN, "AMQP_URL="+rabbit.URL()), t.Output()
		s.Check(consumer.Start())
		kill = func() { _, _ = consumer.Process.Kill(), consumer.Wait() }
		t.Cleanup(kill)
		return kill
	}
	progress := func() {
		s.AwaitQuery("true", "SELECT count(*) > $1 FROM history", s.Query("SELECT count(*) + 10 FROM history"))
	}
	bridge, load := s.Run(), s.Load(site.InsertOutbox, 100)
	for round := range 12 {
		kill := start()
		progress()
		switch round % 6 {
		case 2:
			bridge.Kill()
			bridge = s.Run()
		case 5:
			s.Check(rabbit.Restart(t.Context()))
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

	conn, err := amqp.Dial(rabbit.URL())
	s.Check(err)
	defer conn.Close()
	channel, err := conn.Channel()
	s.Check(err)
	site.Await(t, "the dead letter", func() error {
		letter, ok, err := channel.Get(deadLetters, true)
		s.Check(err)
		if !ok {
			return errors.New("the queue is empty")
		}
		if string(letter.Body) != `"no object"` {
			t.Errorf("got the dead letter %s, want the event that always fails", letter.Body)
		}
		return nil
	})
}
