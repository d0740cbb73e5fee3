package inbox_test

import (
	"context"
	"errors"
	"flag"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/inbox"
)

// The examples need a server. ../test/services runs them with one, and tests what the server does.
func TestMain(m *testing.M) {
	flag.Parse()
	if os.Getenv("WALFERRY_TEST_EXAMPLES") == "" {
		if err := flag.Set("test.skip", "^Example"); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

// refusing is a database that begins no transaction.
type refusing struct {
	err   error
	calls int
}

func (r *refusing) BeginTx(context.Context, pgx.TxOptions) (pgx.Tx, error) {
	r.calls++
	return nil, r.err
}

// Only conflicts with other transactions start again, and not forever.
func TestRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		for _, c := range []struct {
			ctx   context.Context
			err   error
			calls int
		}{
			{t.Context(), &pgconn.PgError{Code: "40001"}, 10},
			{t.Context(), &pgconn.PgError{Code: "40P01"}, 10},
			{t.Context(), &pgconn.PgError{Code: "23505"}, 1},
			{t.Context(), errors.New("no connection"), 1},
			{ended, &pgconn.PgError{Code: "40001"}, 1},
		} {
			db := &refusing{err: c.err}
			fresh, err := events.Handle(c.ctx, db, "billing", "1", nil)
			if fresh || !errors.Is(err, c.err) || db.calls != c.calls {
				t.Errorf("%v: new %v, %v after %d transactions, want %d", c.err, fresh, err, db.calls, c.calls)
			}
		}
	})
}

func TestTable(t *testing.T) {
	for name, want := range map[string]string{"": `"public"."inbox"`, "seen": `"public"."seen"`, `Shop.in"box`: `"Shop"."in""box"`} {
		if got := (inbox.Inbox{Table: name}).Schema(); !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", name, got, want)
		}
	}
}

// A service that imports this package gets the Postgres driver with its pool, and nothing else.
func TestModuleGraph(t *testing.T) {
	output, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	got := slices.Compact(slices.Sorted(strings.FieldsSeq(string(output))))
	want := []string{
		"github.com/jackc/pgpassfile", "github.com/jackc/pgservicefile", "github.com/jackc/pgx/v5", "github.com/jackc/puddle/v2",
		"github.com/walferry/walferry/inbox", "golang.org/x/sync", "golang.org/x/text",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the package needs the modules %q, want %q", got, want)
	}
}
