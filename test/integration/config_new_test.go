package integration

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Somebody who has an outbox table gets a configuration that publishes it, before walferry's role has any right on it.
func TestConfigNewForATableThatExists(t *testing.T) {
	w, role := roleWorld(t, newest(t))
	w.exec("CREATE TABLE events (event_id bigserial PRIMARY KEY, topic text NOT NULL, message_key text NOT NULL, body jsonb NOT NULL, headers jsonb)")
	w.exec("CREATE ROLE " + role + " LOGIN REPLICATION")
	path := filepath.Join(t.TempDir(), "walferry.yaml")
	create := []string{"config", "new", "--config", path, "--dsn", string(w.cfg.Databases[0].DSN), "--brokers", strings.Join(w.cfg.Kafka.Brokers, ","), "--table"}
	if _, stderr := walferry(t, append(create, "event")...).exit(1); !strings.Contains(stderr, `table "public"."event" does not exist`) {
		t.Errorf("config new for a table that does not exist says %s", stderr)
	}
	_, stderr := walferry(t, append(create, "events")...).exit(0)
	for _, part := range []string{"aggregateid    message_key\n", "type           none\n", "headers        headers\n", "wrote " + path} {
		if !strings.Contains(stderr, part) {
			t.Errorf("config new does not say %q: %s", part, stderr)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	own := strings.NewReplacer("slot: walferry\n", "slot: "+w.prefix+"\n", "127.0.0.1:9400", freeAddr(t)).Replace(string(text)) // other tests run beside it
	if err := os.WriteFile(path, []byte(own), 0o600); err != nil {
		t.Fatal(err)
	}
	walferry(t, "init", "--config", path, "--admin-dsn-file", writeFile(t, w.admin)).exit(0)
	want := w.emit("INSERT INTO events (topic, message_key, body) VALUES ($1, 'k', '1') RETURNING event_id::text, message_key, body::text", w.prefix+".order")
	walferry(t, "run", "--until-lsn", w.walEnd(), "--config", path).exit(0)
	w.mustPublish("order", want)
}
