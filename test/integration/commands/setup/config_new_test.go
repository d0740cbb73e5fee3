package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

// Somebody who has an outbox table gets a configuration that publishes it, before walferry's role has any right on it.
func TestConfigNewForATableThatExists(t *testing.T) {
	w, role := roleWorld(t, world.Newest(t))
	w.Exec("CREATE TABLE events (event_id bigserial PRIMARY KEY, topic text NOT NULL, message_key text NOT NULL, body jsonb NOT NULL, headers jsonb)")
	w.Exec("CREATE ROLE " + role + " LOGIN REPLICATION")
	path := filepath.Join(t.TempDir(), "walferry.yaml")
	create := []string{"config", "new", "--config", path, "--dsn", string(w.Cfg.Databases[0].DSN), "--brokers", strings.Join(w.Cfg.Kafka.Brokers, ","), "--table"}
	if _, stderr := world.Walferry(t, append(create, "event")...).Exit(1); !strings.Contains(stderr, `table "public"."event" does not exist`) {
		t.Errorf("config new for a table that does not exist says %s", stderr)
	}
	_, stderr := world.Walferry(t, append(create, "events")...).Exit(0)
	for _, part := range []string{"aggregateid    message_key\n", "type           none\n", "headers        headers\n", "wrote " + path} {
		if !strings.Contains(stderr, part) {
			t.Errorf("config new does not say %q: %s", part, stderr)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	own := strings.NewReplacer("slot: walferry_"+w.Prefix+"\n", "slot: "+w.Prefix+"\n", "127.0.0.1:9400", world.FreeAddr(t)).Replace(string(text)) // other tests run beside it
	if err := os.WriteFile(path, []byte(own), 0o600); err != nil {
		t.Fatal(err)
	}
	world.Walferry(t, "init", "--config", path, "--admin-dsn-file", world.WriteFile(t, w.Admin)).Exit(0)
	want := w.Emit("INSERT INTO events (topic, message_key, body) VALUES ($1, 'k', '1') RETURNING event_id::text, message_key, body::text", w.Prefix+".order")
	world.Walferry(t, "run", "--until-lsn", w.Postgres().WALEnd(), "--config", path).Exit(0)
	w.MustPublish("order", want)
}
