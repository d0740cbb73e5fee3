package deploy_test

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
)

// TestOutboxSQLIsWhatInitPrints makes sure that each statement of postgres/outbox.sql is one that `walferry init --print` has,
// in its order, for the compose file's database. What is printed works beside writers, and again, too.
func TestOutboxSQLIsWhatInitPrints(t *testing.T) {
	path := filepath.Join("compose", "walferry.yaml")
	dsn := func(string) (string, bool) { return "postgres://walferry@postgres/shop", true }
	text := strings.Replace(read(t, path), "columns: {tracecontext: tracecontext}", "", 1) // the default table has no such column
	cfg, err := config.Parse(path, []byte(text), dsn)
	if err != nil {
		t.Fatal(err)
	}
	printed, err := setup.Script(cfg, cfg.Databases, false)
	if err != nil {
		t.Fatal(err)
	}
	rest := strings.Join(statements(printed), ";")
	// The file has a shorter block for the roles of a web API, which a test on a server runs.
	file := regexp.MustCompile(`(?s)DO \$\$.*\$\$;`).ReplaceAllString(read(t, filepath.Join("postgres", "outbox.sql")), "")
	for _, statement := range statements(file) {
		var found bool
		if _, rest, found = strings.Cut(rest, statement); !found {
			t.Errorf("postgres/outbox.sql has %s, which `walferry init --print` has not, or earlier:\n%s", statement, printed)
		}
	}
}

// statements splits SQL and takes away what makes no difference: comments, case,
// quotes around names, white space, IF NOT EXISTS, pg_catalog.
func statements(sql string) []string {
	sql = regexp.MustCompile(`--.*`).ReplaceAllString(sql, "")
	sql = strings.NewReplacer(`"`, "", "if not exists ", "", "operator(pg_catalog.*)", "*", "pg_catalog.", "").Replace(strings.ToLower(sql))
	sql = regexp.MustCompile(`\s*([(),=])\s*`).ReplaceAllString(sql, "$1")
	var found []string
	for statement := range strings.SplitSeq(sql, ";") {
		if words := strings.Fields(statement); len(words) > 0 {
			found = append(found, strings.Join(words, " "))
		}
	}
	return found
}
