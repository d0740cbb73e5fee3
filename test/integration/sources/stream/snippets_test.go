//go:build snippets

package stream

import (
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/world"
)

// snippets returns the blocks of code in pages, or in their sections, which are given as page#Heading.
// Each has the whole block, its language, and its code.
func snippets(t *testing.T, places ...string) (blocks [][]string) {
	t.Helper()
	for _, place := range places {
		page, heading, inSection := strings.Cut(place, "#")
		content, err := os.ReadFile(repo.Path(page))
		if err != nil {
			t.Fatal(err)
		}
		text := string(content)
		if inSection {
			_, text, _ = strings.Cut(text, "\n## "+heading+"\n")
			text, _, _ = strings.Cut(text, "\n## ")
		}
		blocks = append(blocks, regexp.MustCompile("(?s)```([a-z]+)\n(.*?)```").FindAllStringSubmatch(text, -1)...)
	}
	return blocks
}

// runProgram runs a program against the world's database. `make test-all PART=interop` fetches the drivers.
func runProgram(w *world.World, language, program string) {
	w.T.Helper()
	drivers := repo.Path(".cache/drivers")
	dsn := world.DSNOf(w.T, w.Admin, w.Prefix)
	at, err := url.Parse(dsn)
	if err != nil {
		w.T.Fatal(err)
	}
	run := map[string][]string{
		"go":     {"go", "run"},
		"java":   {"java", "-cp", filepath.Join(drivers, "java", "*")},
		"python": {"python3"},
		"js":     {"node"},
	}[language]
	if run == nil {
		w.T.Fatalf("nothing runs %s", language)
	}
	file := filepath.Join(w.T.TempDir(), "snippet."+language)
	if err := os.WriteFile(file, []byte(program), 0o600); err != nil {
		w.T.Fatal(err)
	}
	cmd := exec.CommandContext(w.T.Context(), run[0], append(run[1:], file)...)
	cmd.Env = append(os.Environ(), "DSN="+dsn, "JDBC_URL=jdbc:postgresql://"+at.Host+at.Path+"?"+at.RawQuery,
		"PYTHONPATH="+filepath.Join(drivers, "python"), "NODE_PATH="+filepath.Join(drivers, "node_modules"))
	cmd.Dir = repo.Path("test/services") // a module that has the Go packages for services
	if output, err := cmd.CombinedOutput(); err != nil {
		w.T.Errorf("%s: %v\n%s", language, err, output)
	}
}

// Each of the manual's handlers gets an event twice, and an equal one of a tenant. It handles each once,
// and stores the documented key. test/services runs those in Go and SQL.
func TestSnippetsOfConsume(t *testing.T) {
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec("CREATE TABLE invoices (order_id text)")
	for _, snippet := range snippets(t, "docs/guides/consume.md", "examples/README.md#Handle an event once") {
		switch language, program := snippet[1], snippet[2]; {
		case strings.HasPrefix(program, "CREATE TABLE"):
			w.Exec(program)
		case language == "java" || language == "python" || language == "js":
			runProgram(w, language, program)
		}
	}
	if got := w.Query("SELECT string_agg(order_id, ' ' ORDER BY order_id) FROM invoices"); got != "3 3 4 4 5 5" {
		t.Errorf("invoices for %q, want 3 3 4 4 5 5", got)
	}
	const keys = `SELECT count(DISTINCT id)::text FROM invoices, unnest(ARRAY[''::bytea, 'shop/acme.outbox\000']) tenant, inbox
		WHERE id = order_id || '#h' || left(encode(sha256(tenant || order_id::bytea || '\000OrderPlaced\000{}'::bytea), 'hex'), 16)`
	if got := w.Query(keys); got != "6" {
		t.Errorf("%s events have the documented key, want 6", got)
	}
}

// Each of the manual's writers writes an order and its event, and the event is published.
func TestSnippetsOfWriteEvents(t *testing.T) {
	w := world.New(t, world.Newest(t), func(c *config.Config) { c.Databases[0].Messages[0].Prefix = "outbox" })
	places := []string{"docs/guides/write-events.md", "docs/guides/go.md#Write events", "examples/README.md#Write events", "docs/guides/messages.md"}
	for _, snippet := range snippets(t, places...) {
		switch language, program := snippet[1], snippet[2]; language {
		case "console": // TestMainPath compares the output
		case "sql":
			w.Exec(strings.ReplaceAll(program, "your_service", "CURRENT_USER"))
		case "yaml": // options of an outbox table
			text := "databases: [{name: shop, dsn: 'postgres://127.0.0.1/shop', slot: s, publication: p, outbox: [{table: outbox, " +
				strings.TrimSpace(program) + "}]}]\nkafka: {brokers: ['127.0.0.1:9092']}\n"
			if _, err := config.Parse("snippet", []byte(text), os.LookupEnv); err != nil {
				t.Error(err)
			}
		default:
			runProgram(w, language, program)
		}
	}
	w.DrainAll()
	var got []string
	for _, r := range w.Records() {
		got = append(got, string(r.Key)+" "+strings.ReplaceAll(string(r.Value), " ", ""))
		if world.Header(r, "id") == "" {
			t.Errorf("%s has no id", r.Key)
		}
	}
	slices.Sort(got) // the topic may have partitions
	want := `1 {"order":1,"total":"99.50"}|2 {"order":2,"total":"99.50"}|3 {"order":3,"total":"99.50"}|4 {"order":4,"total":"99.50"}|5 {"order":5,"total":"99.50"}|6 {"order":6}|7 {"order":7}`
	if strings.Join(got, "|") != want {
		t.Errorf("the topic has\n%s, want\n%s", strings.Join(got, "|"), want)
	}
}
