package rights_test

import (
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestTheRevokeKeepsRolesFromWritingMessages(t *testing.T) {
	s := site.New(t)
	s.Exec("CREATE ROLE " + s.Name + " LOGIN")
	conn, err := pgx.Connect(t.Context(), s.DSNOf(s.Name))
	s.Check(err)
	defer conn.Close(t.Context())
	for _, allowed := range []bool{true, false} {
		for _, kind := range []string{"text", "bytea"} {
			if _, err := conn.Exec(t.Context(), "SELECT pg_logical_emit_message(true, 'outbox', 'a'::"+kind+")"); (err == nil) != allowed {
				t.Errorf("a message of %s: got %v, want it allowed: %t", kind, err, allowed)
			}
		}
		s.Exec(regexp.MustCompile(`(?m)^REVOKE .*`).FindString(page(t)))
	}
}

func TestTheAdminPortShowsNoEventAndNoPassword(t *testing.T) {
	s := &shop{Site: site.New(t)}
	s.Configure("databases: [{name: $NAME, dsn: '$DSN', password: private-password, slot: $NAME, publication: $NAME, outbox: [{table: outbox}]}]\n" +
		"sink: {file: '" + filepath.Join(s.Dir, "events") + "'}\nstate: {store: postgres}")
	s.Do(0, "init")
	s.insert(1, "order")
	s.insert(2, "no such topic")
	p := s.Run()
	p.AwaitState("failed")
	for _, path := range []string{"/", "/status", "/readyz", "/metrics"} {
		if _, body := p.Get(path); !strings.Contains(body, s.Name) || strings.Contains(body, "private-") {
			t.Errorf("%s: got %s, want the database's name, and no key, payload or password", path, body)
		}
		answer, err := http.Post("http://"+p.Admin+path, "", nil)
		s.Check(err)
		answer.Body.Close()
		if answer.StatusCode != http.StatusMethodNotAllowed {
			t.Errorf("POST %s: got %s, want it refused", path, answer.Status)
		}
	}
	if strings.Contains(s.Said(), "private-") {
		t.Errorf("got the log %s, want no key, payload or password", s.Said())
	}
}
