package nats

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// Release 0.10.0 gives a stream 4 GiB, reads local times as UTC, purges only on request, and leaves a retention slot without retain alone.
func TestAFileOfRelease010Continues(t *testing.T) {
	t.Parallel()
	old, today := site.Release(t, "da4b2144"), site.Binary(t)
	for name, size := range map[string]string{"missing size": "", "explicit size": ", max_bytes: 4GiB"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, s := shared(t), site.New(t)
			s.Exec(`CREATE TABLE outbox (id uuid DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload json,
				at timestamp DEFAULT '2020-01-01')`)
			s.Configure(strings.ReplaceAll(`
databases:
  - {name: shop, dsn: '$DSN', slot: $NAME, publication: p, audit: true,
     outbox: [{table: outbox, topic: '$STREAM.{aggregatetype}', time_column: at, on_poison: dead_letter}]}
checkpoint: {interval: 100ms}
sink: {nats: {url: '`+w.URL()+`', checkpoint_bucket: $STREAM_checkpoints, dead_letter_stream: $STREAM_letters, stream: {name: $STREAM`+size+`}}}`,
				"$STREAM", w.name))
			s.Binary = old
			s.Do(0, "init")
			s.Exec("SELECT pg_copy_logical_replication_slot($1, $2)", s.Name, s.Name+"_retain")
			leader := s.Run()
			leader.AwaitState("streaming")
			for round, binary := range []string{today, old} {
				s.Binary = binary
				standby := s.Run()
				standby.AwaitState("standby")
				insert(s, 1, 2)
				id := discardOne(s)
				s.Do(0, "init")
				leader.Stop()
				leader = standby
				leader.AwaitState("streaming")
				insert(s, 3, 4)
				w.awaitMessages(4 * (round + 1))
				s.CaughtUp()
				s.Do(0, "audit --json", `"unknown_rows": 0`)
				site.Await(t, "an empty table", func() error {
					s.Do(0, "prune --keep 1ms")
					if rows := s.Query("SELECT count(*) FROM outbox"); rows != "0" {
						return fmt.Errorf("%s rows are left", rows)
					}
					return nil
				})
				s.Binary = old
				s.Do(0, "find "+id, "discarded")
			}
			w.expectSize(w.name, 4*gib, 4*gib)
			if said := s.Said(); strings.Contains(said, "stream.max_bytes") {
				t.Errorf("the size counts as an edit:\n%s", said)
			}
		})
	}
}
