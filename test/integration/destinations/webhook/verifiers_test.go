//go:build webhook

package webhook

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// installed is where `make test-all PART=receivers` puts the reference libraries.
var installed = repo.Path(".cache/neighbours/verifiers")

// program starts a receiver that listens on the port in PORT, and returns it with its URL.
func (h hook) program(secret, name string, args ...string) (*site.Process, string) {
	dir, err := filepath.Abs(installed)
	h.Check(err)
	addr, cmd := servers.HeldAddr(h.T), exec.Command(name, args...)
	_, port, _ := net.SplitHostPort(addr)
	cmd.Env = append(os.Environ(), "PORT="+port, "GUNICORN_CMD_ARGS=--reuse-port --bind "+addr, "WEBHOOK_SECRET="+secret, "PYTHONPATH="+dir+"/python", "PYTHONUNBUFFERED=1", "NODE_PATH="+dir+"/node_modules")
	return site.Launch(h.T, cmd, io.Discard), "http://" + addr
}

// manual returns the receiver that the manual shows.
func (h hook) manual() string {
	page, err := os.ReadFile(repo.Path("docs/guides/webhooks.md"))
	h.Check(err)
	_, code, _ := strings.Cut(string(page), "```python\n")
	code, _, _ = strings.Cut(code, "```")
	return code
}

// During a rotation, each library has one of the two secrets. That for JavaScript runs with its defaults, so it also parses each body as JSON.
func TestTheReferenceVerifiersAcceptTheRequests(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ secret, column, payload, options string }{
		"first secret":  {receiver.Secret, "jsonb", `'{"text": "ä €"}'`, ""},
		"second secret": {nextSecret, "bytea", `'\x00ff'`, ""},
		"batches":       {nextSecret, "text", `'no JSON'`, ", batch: 5"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHook(t, site.WAL)
			verifier, err := standardwebhooks.NewWebhook(test.secret)
			h.Check(err)
			inGo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if body, _ := io.ReadAll(r.Body); verifier.Verify(body, r.Header) != nil {
					w.WriteHeader(http.StatusUnauthorized)
				}
			}))
			t.Cleanup(inGo.Close)
			python, pythonURL := h.program(test.secret, "python3", "-c", h.manual())
			_, nodeURL := h.program(test.secret, "node", "testdata/receiver.js")
			use := func(secrets string) {
				more := ", secret: " + secrets + test.options
				h.endpoints(fmt.Sprintf("[{url: '%s', topics: '*.go'%s}, {url: '%s', topics: '*.py'%[2]s}, {url: '%[4]s'%[2]s}]", inGo.URL, more, pythonURL, nodeURL))
				h.SetUp()
			}
			h.createTable(test.column)
			use("whsec_" + strings.Repeat("A", 32))
			h.AwaitDo(1, "doctor --send-test-event", inGo.URL+") answers 401", pythonURL+") answers 401", nodeURL+") answers 401")

			use(receiver.Secret + " " + nextSecret)
			h.Exec(`INSERT INTO outbox (id, aggregatetype, aggregateid, payload)
				SELECT language || id, language, id, CASE WHEN id <> 'tombstone' THEN `+test.payload+`::`+test.column+` END
				FROM unnest('{go,py,js}'::text[]) language, unnest($1::text[]) id`, []string{"a.b", "ä", "space ", "two\nlines", `100% "so"`, "tombstone"})
			bridge := h.Run()
			h.CaughtUp()
			bridge.AwaitState("streaming", " events:18 ")
			python.AwaitOutput(h.Name + ".py")
		})
	}
}
