package audit

import (
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestConfigNewTurnsTheAuditOnOnlyIfItCanWork(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	for name, c := range map[string]struct{ create, want string }{
		"uuids":     {"(id uuid PRIMARY KEY, payload json)", "audit: true"},
		"serial":    {"(id bigserial PRIMARY KEY, payload json)", `audit: false # column "id" does not tell the age of a row`},
		"random":    {"(id uuid PRIMARY KEY DEFAULT gen_random_uuid(), payload json)", `audit: false # column "id" has no UUIDv7`},
		"version4":  {"(id uuid PRIMARY KEY, payload json); INSERT INTO version4 VALUES (gen_random_uuid())", `audit: false # column "id" has no UUIDv7`},
		"version7":  {"(id uuid PRIMARY KEY, payload json); INSERT INTO version7 VALUES (gen_random_uuid()), (uuidv7())", "audit: true"},
		"indexed":   {"(id bigserial PRIMARY KEY, payload json, created_at timestamptz); CREATE INDEX ON indexed (created_at)", "audit: true"},
		"empty":     {"(id bigserial PRIMARY KEY, payload json, created_at timestamptz)", `audit: false # no index begins with column "created_at"`},
		"unindexed": {"AS SELECT 1 AS id, '1'::json AS payload, now() AS created_at", `audit: false # no index begins with column "created_at"`},
	} {
		s.Exec("CREATE TABLE " + name + " " + c.create)
		path := s.Dir + "/" + name + ".yaml"
		s.Bare("config", "new", "--config", path, "--dsn", s.DSN, "--table", "public."+name).Exit(0)
		written, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(written), c.want) {
			t.Errorf("table %s: got %v, want %q in:\n%s", name, err, c.want, written)
		}
	}
}
