package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/commands/status"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// secret is a password that must never be in the output.
const secret = "s3cret-p4ssword"

// said is the result of a command line.
type said struct {
	t              *testing.T
	args           []string
	code           int
	stdout, stderr string
}

// walferry executes a command line in this process.
func walferry(t *testing.T, args ...string) said {
	t.Helper()
	s := said{t: t, args: args}
	output := func(file **os.File) (read func() string) {
		capture, err := os.Create(filepath.Join(t.TempDir(), "output"))
		if err != nil {
			t.Fatal(err)
		}
		before := *file
		*file = capture
		return func() string {
			*file = before
			defer capture.Close()
			text, err := os.ReadFile(capture.Name())
			if err != nil {
				t.Fatal(err)
			}
			return string(text)
		}
	}
	stdout, stderr := output(&os.Stdout), output(&os.Stderr)
	s.code = execute(args)
	s.stdout, s.stderr = stdout(), stderr()
	if strings.Contains(s.stdout+s.stderr, secret) {
		t.Errorf("%q shows a password:\n%s%s", args, s.stdout, s.stderr)
	}
	return s
}

// exits checks the exit code, and that standard error contains all parts.
func (s said) exits(code int, parts ...string) said {
	s.t.Helper()
	if s.code != code {
		s.t.Errorf("%q: exit code %d, want %d\n%s%s", s.args, s.code, code, s.stdout, s.stderr)
	}
	for _, part := range parts {
		if !strings.Contains(s.stderr, part) {
			s.t.Errorf("%q does not say %q:\n%s", s.args, part, s.stderr)
		}
	}
	return s
}

// says checks that standard output contains all parts.
func (s said) says(parts ...string) said {
	s.t.Helper()
	for _, part := range parts {
		if !strings.Contains(s.stdout, part) {
			s.t.Errorf("%q does not print %q:\n%s", s.args, part, s.stdout)
		}
	}
	return s
}

// configFile writes a configuration with databases, each given as name@host:port.
func configFile(t *testing.T, admin string, databases ...string) string {
	t.Helper()
	var b strings.Builder
	b.WriteString("databases:\n")
	for _, d := range databases {
		name, addr, _ := strings.Cut(d, "@")
		fmt.Fprintf(&b, "  - {name: %s, dsn: \"postgres://walferry:%s@%s/shop?sslmode=require\", slot: %s, publication: walferry, outbox: [{table: outbox}]}\n",
			name, secret, addr, name)
	}
	fmt.Fprintf(&b, "kafka: {brokers: %q}\nadmin: {listen: %q}\nlog: {format: json}\n", servers.FreeAddr(t), admin)
	return write(t, b.String())
}

func write(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "walferry.yaml")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestAWrongCommandLine(t *testing.T) {
	one, two := configFile(t, "", "shop@"+servers.FreeAddr(t)), configFile(t, "", "a@"+servers.FreeAddr(t), "b@"+servers.FreeAddr(t))
	for _, test := range []struct {
		args []string
		part string
	}{
		{[]string{"nonsense"}, `unknown command "nonsense"`},
		{[]string{"rnu"}, "unknown command \"rnu\"; did you mean `walferry run`? (see walferry --help)"},
		{[]string{"config", "nonsense"}, `unknown command "nonsense"`},
		{[]string{"config", "valdiate"}, "did you mean `walferry config validate`?"},
		{[]string{"--nonsense"}, "unknown flag: --nonsense"},
		{[]string{"run", "--nonsense"}, "unknown flag: --nonsense"},
		{[]string{"run", "-x"}, "unknown shorthand flag: 'x'"},
		{[]string{"run", "--config"}, "flag needs an argument: --config"},
		{[]string{"init", "--timeout", "soon"}, "invalid argument"},
		{[]string{"run", "shop"}, "`walferry run` takes no argument, but got \"shop\""},
		{[]string{"init", "shop"}, "`walferry init` takes no argument, but got \"shop\""},
		{[]string{"status", "shop"}, "`walferry status` takes no argument, but got \"shop\""},
		{[]string{"healthcheck", "shop"}, "`walferry healthcheck` takes no argument, but got \"shop\""},
		{[]string{"version", "shop"}, "`walferry version` takes no argument, but got \"shop\""},
		{[]string{"config", "validate", one}, "did you mean --config " + one + "?"},
		{[]string{"init", "--config", two, "--admin-dsn", "postgres://a@127.0.0.1/"}, "an administrator's DSN is for one server, and databases a and b differ in host or port: choose one with --database"},
		{[]string{"init", "--config", one, "--admin-dsn", "postgres://a:" + secret + "@127.0.0.1:x/"}, "the administrator's DSN: dsn"},
		{[]string{"init", "--backfill", "--no-backfill"}, "choose one of --backfill and --no-backfill"},
		{[]string{"dlq", "nonsense"}, `unknown command "nonsense"`},
		{[]string{"dlq", "show", "a", "b"}, "needs one argument, EVENT, but got 2"},
		{[]string{"dlq", "discard"}, "needs one argument, EVENT, but got 0"},
		{[]string{"dlq", "discard", "7000/1/0/1"}, "is not a position"},
		{[]string{"dlq", "list", "billing", "--config", two, "--database", "shop"}, "the configuration has no database"},
		{[]string{"find"}, "the id of an event or --key"},
		{[]string{"find", "", "--key", "42"}, "the id of an event or --key"},
		{[]string{"init", "--print", "--json"}, "--print prints SQL"},
		{[]string{"replay", "--id", ""}, "--id needs the id"},
		{[]string{"replay", "--topic", ""}, "--topic needs the name"},
		{[]string{"replay", "--resume", "x", "--key", "42"}, "--resume uses the flags"},
		{[]string{"replay", "--since", "5m", "--until", "6m"}, "--until is before --since"},
		{[]string{"replay", "--key", "42", "--to", "stdout", "--json"}, "both write to standard output"},
		{[]string{"dlq", "show", "--config", one, "--database", "other"}, `--database: the configuration has no database "other"`},
		{[]string{"dlq", "add"}, "`walferry dlq add` needs one argument, EVENT, but got 0 (see walferry dlq add --help)"},
		{[]string{"dlq", "add", "--config", one, "0/1"}, `"0/1" is not a position such as 7312345678901234567/1/0/15A1DB3/0`},
		{[]string{"dlq", "add", "--config", two, "7000/1/0/1/0"}, "the configuration has 2 databases: choose one with --database"},
		{[]string{"recover", "shop"}, "`walferry recover` takes no argument, but got \"shop\""},
		{[]string{"recover", "--config", two}, "the configuration has 2 databases: choose one with --database"},
		{[]string{"recover", "--config", one, "--report", "/nowhere/report"}, "--report: open /nowhere/report"},
		{[]string{"replay", "--config", one}, "give one of --from, --since, --from-table and --resume"},
		{[]string{"replay", "--config", one, "--from-lsn", "nonsense"}, `--from-lsn: "nonsense" is not an LSN such as 16/B374D848`},
		{[]string{"replay", "--config", one, "--from-time", "yesterday"}, `--from-time: "yesterday" is neither a time such as`},
		{[]string{"replay", "--config", one, "--from-time", "5m", "--to-time", "6m"}, "--to-time is before --from-time"},
		{[]string{"replay", "--config", one, "--from", "x", "--from-lsn", "0/1"}, "--from takes one value"},
		{[]string{"replay", "--config", one, "--from", "x", "--since", "1h"}, "give only one of --from and --since"},
		{[]string{"replay", "--config", one, "--from", "2026-01-31T12:00:00Z"}, "a time needs --since"},
		{[]string{"replay", "--config", one, "--from", "x", "--until", "2026-01-31 12:00"}, "needs its time zone"},
		{[]string{"replay", "--config", one, "--from", "x", "--pause"}, "--pause needs --in-place"},
		{[]string{"replay", "--config", one, "--from", "x", "--in-place", "--pause", "--until", "y"}, "--pause takes no --until"},
		{[]string{"replay", "--config", one, "--from", "x", "--in-place", "--pause", "--to-lsn", "0/1"}, "--pause takes no --to-lsn"},
		{[]string{"replay", "--config", one, "--id", "1", "--in-place", "--pause"}, "--pause takes no --id"},
		{[]string{"replay", "--config", one, "--from", "x", "--rate", "inf"}, "--rate must be a number"},
		{[]string{"replay", "--config", two, "--from", "x", "--database", "*", "--database", "x*"}, `has no database "x*"`},
		{[]string{"pause", "--config", two, "--database", "*"}, `has no database "*"`},
		{[]string{"replay", "--config", one, "--from", "x", "--to", "nowhere"}, "--to must be broker or stdout"},
		{[]string{"replay", "--config", one, "--from", "x", "--in-place", "--topic-prefix", "y"}, "--in-place and --topic-prefix exclude each other"},
		{[]string{"replay", "--config", one, "--from", "x", "--topic-prefix", ""}, "--topic-prefix must not be empty"},
		{[]string{"replay", "--config", one, "--resume", "x", "--from", "y"}, "--resume uses the flags of the interrupted replay"},
		{[]string{"replay", "--config", two, "--from", "x", "--in-place"}, "choose one with --database, or all with --database '*'"},
		{[]string{"reconcile", "shop"}, "`walferry reconcile` takes no argument, but got \"shop\""},
		{[]string{"reconcile", "--config", one, "--database", "nobody"}, `--database: the configuration has no database "nobody"`},
		{[]string{"reconcile", "--config", one, "--report", "/nowhere/report"}, "--report: open /nowhere/report"},
		{[]string{"reconcile", "--config", one, "--memory", "1kB"}, `invalid argument "1kB" for "--memory" flag: must be from 1.0 MiB to 1.0 TiB`},
		{[]string{"reconcile", "--config", one, "--repair", "--max-repair", "-1"}, `invalid argument "-1" for "--max-repair" flag`},
		{[]string{"checkpoint", "save"}, "`walferry checkpoint save` needs one argument, NAME, but got 0"},
		{[]string{"checkpoint", "save", "--config", one, "before/deploy"}, `"before/deploy" is not a name`},
		{[]string{"run", "--config", one, "--until-lsn", "nonsense"}, `--until-lsn: "nonsense" is not an LSN such as 16/B374D848`},
		{[]string{"run", "--config", two, "--until-lsn", "0/1"}, "--until-lsn needs one database, the configuration has 2"},
	} {
		s := walferry(t, test.args...).exits(exitUsage, "walferry: ", test.part, "(see walferry", " --help)")
		if s.stdout != "" || strings.Count(s.stderr, "\n") != 1 {
			t.Errorf("%q: want one line on standard error:\n%s%s", test.args, s.stdout, s.stderr)
		}
	}
}

func TestVersion(t *testing.T) {
	for _, arg := range []string{"version", "--version"} {
		if s, want := walferry(t, arg).exits(0), "walferry dev\n"; s.stdout != want {
			t.Errorf("%s: got %q, want %q", arg, s.stdout, want)
		}
	}
}

func TestVersionOfEachKindOfBuild(t *testing.T) {
	const source = "v" + sourceVersion
	git := []debug.BuildSetting{{Key: "vcs.revision", Value: "4f91ac5a1b2c3d4e5f60718293a4b5c6d7e8f901"}}
	for name, c := range map[string]struct {
		version, commit, module string
		settings                []debug.BuildSetting
		want                    string
	}{
		"a release":              {"v0.1.0", "abc", "(devel)", nil, "v0.1.0 abc"},
		"make without a tag":     {"dev", "abc", "(devel)", nil, source + "+abc abc"},
		"go install of a tag":    {"dev", "unknown", "v0.1.0-rc.1", nil, "v0.1.0-rc.1 unknown"},
		"go install of a commit": {"dev", "unknown", "v0.1.1-0.20261218155426-4f91ac5a1b2c", nil, source + "+4f91ac5 4f91ac5"},
		"go install in a clone":  {"dev", "unknown", "v0.0.0-20261218155426-4f91ac5a1b2c+dirty", git, source + "+4f91ac5 4f91ac5"},
		"without Git":            {"dev", "unknown", "(devel)", nil, source + "+dev unknown"},
	} {
		version, commit := identify(c.version, c.commit, &debug.BuildInfo{Main: debug.Module{Version: c.module}, Settings: c.settings})
		if got := version + " " + commit; got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestCompletionOfDatabases(t *testing.T) {
	file := configFile(t, "", "shop@"+servers.FreeAddr(t), "billing@"+servers.FreeAddr(t))
	walferry(t, "__complete", "recover", "--config", file, "--database", "").exits(0).says("shop\nbilling\n")
}

func TestConfigurationsThatCannotBeUsed(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing.yaml")
	invalid := write(t, `databases:
  - name: shop
    dsn: postgres://walferry:`+secret+`@127.0.0.1/shop
    slot: Shop
    publication: walferry
    outbox:
      - table: outbox
        topics: orders
kafka:
  brokers: [nowhere]
`)
	for _, command := range [][]string{{"run"}, {"init"}, {"init", "--print"}, {"status"}, {"dlq", "show"}, {"dlq", "add", "7000/1/0/1/0"}, {"reconcile"}, {"config", "validate"}, {"healthcheck"}} {
		walferry(t, append(command, "--config", missing)...).exits(exitConfig, "walferry: read the configuration: open "+missing, "`walferry config new` writes one")
		s := walferry(t, append(command, "-c", invalid)...).exits(exitConfig,
			"walferry: "+invalid+":4:11: databases[0].slot must be",
			invalid+`:8:9: unknown key "topics" in databases[0].outbox[0]: did you mean "topic"?`,
			invalid+":10:13: kafka.brokers[0] must be host:port")
		if got := strings.Count(s.stderr, invalid+":"); got != 3 || s.stdout != "" {
			t.Errorf("%q reports %d problems, want 3:\n%s%s", command, got, s.stdout, s.stderr)
		}
	}
	unset := write(t, "databases: [{name: shop, dsn: '${WALFERRY_TEST_UNSET}', slot: s, publication: p}]\nkafka: {brokers: '127.0.0.1:9092'}\n")
	walferry(t, "config", "validate", "--config", unset).exits(exitConfig, unset+":1:", "needs the environment variable WALFERRY_TEST_UNSET")
}

func TestCommandsThatNeedKafka(t *testing.T) {
	path := write(t, "databases: [{name: shop, dsn: 'postgres://walferry@127.0.0.1/shop', slot: s, publication: p}]\nsink: {file: events.ndjson}\n")
	walferry(t, "config", "validate", "--config", path).exits(0)
	for _, command := range [][]string{
		{"run", "--recover"},
		{"recover"},
		{"reconcile"},
		{"replay", "--from-time", "1h"},
		{"replay", "--from-table"},
		{"replay", "window"},
		{"checkpoint", "list"},
		{"checkpoint", "save", "x"},
		{"dlq", "show"},
		{"dlq", "add", "7000/1/0/1/0"},
		{"dlq", "skip", "7000/1/0/1/0"},
	} {
		s := walferry(t, append(command, "--config", path)...).exits(exitConfig)
		want := "walferry: this needs Kafka or `state: {store: postgres}`, but the configuration has sink.file alone: there is no store for checkpoints and dead letters\n"
		if command[0] == "reconcile" {
			want = "walferry: this reads events back, which is not possible with sink.file: there are no topics to read\n"
		}
		if s.stdout != "" || s.stderr != want {
			t.Errorf("%q says %q and %q, want %q", command, s.stdout, s.stderr, want)
		}
	}
}

func TestConfigValidate(t *testing.T) {
	path := configFile(t, "", "a@"+servers.FreeAddr(t), "b@"+servers.FreeAddr(t))
	s := walferry(t, "config", "validate", "--config", path).exits(0)
	if want := path + " is valid: 2 databases\n"; s.stdout != want || s.stderr != "" {
		t.Errorf("got %q and %q, want %q", s.stdout, s.stderr, want)
	}
	t.Setenv("WALFERRY_TEST_PASSWORD", secret)
	path = write(t, `databases: [{name: shop, dsn: "host=db.example user=walferry password='${WALFERRY_TEST_PASSWORD}'", slot: s, publication: p}]
kafka: {brokers: "kafka.example:9092", sasl: {mechanism: PLAIN, username: walferry, password: "${WALFERRY_TEST_PASSWORD}"}}
`)
	walferry(t, "config", "validate", "--config", path).exits(0,
		"warning: "+path+":1:", "may connect to another host without TLS",
		"warning: "+path+":2:", "the password travels in clear text").says(path + " is valid: 1 database\n")
}

func TestConfigNew(t *testing.T) {
	path := filepath.Join(t.TempDir(), "walferry.yaml")
	walferry(t, "config", "new", "--config", path, "--brokers", "nowhere").exits(exitConfig, "kafka.brokers[0] must be host:port")
	walferry(t, "config", "new", "--config", path, "--dsn", "postgres://walferry:"+secret+"@127.0.0.1:1/Order%20DB").exits(0, "wrote "+path)
	cfg, err := config.LoadFor(nil, path)
	if err != nil {
		t.Fatal(err)
	}
	if got := cfg.Databases[0].Name; got != "order-db" {
		t.Errorf("the database is called %q, want order-db", got)
	}
	walferry(t, "config", "new", "--config", path).exits(exitUsage, path+" exists already")
	text := walferry(t, "config", "new", "--config", "-").exits(0).stdout
	if cfg, err = config.LoadFor(nil, write(t, text)); err != nil {
		t.Fatal(err)
	}
	db := cfg.Databases[0]
	if db.Outbox[0].Headers["eventType"] != "type" || db.Retain.MaxBytes != 1<<30 || db.Retain.MaxAge.Hours() != 24 || strings.Count(text, "\n") > 34 {
		t.Errorf("got\n%s\nwant at most 34 lines, with the type as a header and a small retain", text)
	}
}

func TestInitPrint(t *testing.T) {
	path := configFile(t, "", "shop@"+servers.FreeAddr(t))
	s := walferry(t, "init", "--print", "--config", path).exits(0)
	order := []string{
		`CREATE ROLE "walferry" LOGIN REPLICATION`, `'GRANT CONNECT ON DATABASE ', pg_catalog.quote_ident(pg_catalog.current_database()), ' TO "walferry"'`,
		`CREATE TABLE IF NOT EXISTS "public"."outbox"`, `CREATE PUBLICATION "walferry" FOR TABLE "public"."outbox"`,
	}
	at := make([]int, len(order))
	for i, statement := range order {
		if at[i] = strings.Index(s.stdout, statement); at[i] < 0 {
			t.Errorf("no %s in\n%s", statement, s.stdout)
		}
	}
	if taken := regexp.MustCompile(`[?%]|\$\{|[^:]:\w`).FindString(s.stdout); taken != "" {
		t.Errorf("a migration tool would take %q for a parameter:\n%s", taken, s.stdout)
	}
	if !slices.IsSorted(at) {
		t.Errorf("the order of the statements is wrong:\n%s", s.stdout)
	}
	nameless := write(t, "databases: [{name: shop, dsn: 'postgres://walferry@127.0.0.1/', slot: s, publication: p}]\nkafka: {brokers: '127.0.0.1:9092'}\n")
	t.Setenv("PGDATABASE", "")
	walferry(t, "init", "--print", "--config", nameless).exits(exitConfig, "the DSN names no user or no database")
}

func TestWithoutPostgres(t *testing.T) {
	addr := servers.FreeAddr(t)
	path := configFile(t, "", "shop@"+addr)
	walferry(t, "init", "--timeout", "1s", "--config", path).exits(1, "walferry: database shop: connect to Postgres: ", addr, "connection refused")
	s := walferry(t, "status", "--config", path).exits(1, "walferry: database shop: its source cannot be read")
	s.says("shop: unknown: ", "connection refused", "admin.listen is empty")

	s = walferry(t, "status", "--json", "--config", path).exits(1, "cannot be read")
	var reports []status.Report
	if err := json.Unmarshal([]byte(s.stdout), &reports); err != nil {
		t.Fatalf("status --json prints %q: %v", s.stdout, err)
	}
	if len(reports) != 1 || reports[0].Database != "shop" || reports[0].Slot != nil || reports[0].Bridge != nil || len(reports[0].Errors) != 3 { // Postgres, Kafka and the admin server
		t.Errorf("reports %+v", reports)
	}
}

// If a comparison fails, the metrics must show it.
func TestReconcileMetrics(t *testing.T) {
	path := filepath.Join(t.TempDir(), "walferry.prom")
	series := func() []string {
		t.Helper()
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return regexp.MustCompile("(?m)^walferry_reconcile_.*").FindAllString(string(text), -1)
	}
	file := configFile(t, "", "a@"+servers.FreeAddr(t), "b@"+servers.FreeAddr(t))
	walferry(t, "reconcile", "--config", file, "--metrics", path).exits(1, "database a: connect to Postgres", "database b: connect to Postgres")
	if got := series(); !slices.Equal(got, []string{`walferry_reconcile_success{database="a"} 0`, `walferry_reconcile_success{database="b"} 0`}) {
		t.Errorf("where nothing could be compared: %q", got)
	}
	repaired := &reconcile.Result{Database: "a", Total: reconcile.Counts{Missing: 5, Repaired: 3}}
	if err := reconcile.WriteMetrics(path, []*reconcile.Result{repaired}, map[string]float64{"a": 1, "b": 0}); err != nil {
		t.Fatal(err)
	}
	got := series()
	for _, want := range []string{
		`walferry_reconcile_success{database="a"} 1`, `walferry_reconcile_success{database="b"} 0`,
		`walferry_reconcile_missing{database="a"} 2`, `walferry_reconcile_repaired{database="a"} 3`,
	} {
		if !slices.Contains(got, want) {
			t.Errorf("no %s in %q", want, got)
		}
	}
}

func TestTheAdminAddressIsTaken(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	path := configFile(t, l.Addr().String(), "shop@"+servers.FreeAddr(t))
	s := walferry(t, "run", "--config", path).exits(1, "walferry: admin.listen: listen tcp "+l.Addr().String(), "address already in use", "another walferry")
	if strings.Contains(s.stderr, "walferry starts") {
		t.Errorf("it started all the same:\n%s", s.stderr)
	}
}

// All bridges fail, because the server rejects TLS. The process ends with all errors.
func TestEveryDatabaseFails(t *testing.T) {
	addr := serverWithoutTLS(t)
	path := configFile(t, servers.FreeAddr(t), "a@"+addr, "b@"+addr)
	for _, args := range [][]string{{"run"}, {"run", "--recover"}} {
		s := walferry(t, append(args, "--config", path)...).exits(bridge.Fatal.ExitCode(),
			"walferry: database a: connect to Postgres: ", "\ndatabase b: see above", "(hint: ")
		logged := regexp.MustCompile(`"level":"error","database":"([ab])".*"class":"fatal","hint":"[^"]+".*"message":"stopped"`).FindAllStringSubmatch(s.stderr, -1)
		if len(logged) != 2 {
			t.Errorf("%v: %d bridges log why they stopped, want 2:\n%s", args, len(logged), s.stderr)
		}
	}
}

func TestATerminalShowsAnErrorOnce(t *testing.T) {
	screen, terminal, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer screen.Close()
	shown := make(chan string)
	go func() {
		text, _ := io.ReadAll(screen) // it ends with an error when the terminal is closed
		shown <- string(text)
	}()
	path, before := configFile(t, "", "shop@"+serverWithoutTLS(t)), os.Stderr
	os.Stderr = terminal
	code := execute([]string{"run", "--config", path})
	os.Stderr = before
	terminal.Close()
	text := <-shown
	if code != bridge.Fatal.ExitCode() || strings.Count(text, "refused TLS") != 1 || strings.Count(text, "hint") != 1 {
		t.Errorf("exit code %d, want the error and its hint once:\n%s", code, text)
	}
}

// serverWithoutTLS returns the address of a Postgres that refuses TLS.
func serverWithoutTLS(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return // the test is over
			}
			_, _ = io.ReadFull(conn, make([]byte, 8)) // the request for TLS
			_, _ = io.WriteString(conn, "N")
			conn.Close()
		}
	}()
	return l.Addr().String()
}

func TestHealthcheck(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/healthz" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		fmt.Fprintln(w, "what is wrong with "+r.URL.Path)
	}))
	defer server.Close()
	path := configFile(t, server.Listener.Addr().String(), "shop@"+servers.FreeAddr(t))
	if s := walferry(t, "healthcheck", "--config", path).exits(0); s.stdout+s.stderr != "" {
		t.Errorf("it says %q and %q", s.stdout, s.stderr)
	}
	walferry(t, "healthcheck", "--url", server.URL+"/healthz").exits(0)
	walferry(t, "healthcheck", "--url", server.URL+"/readyz").exits(1, "503 Service Unavailable", "what is wrong with /readyz")
	walferry(t, "healthcheck", "--url", "http://"+servers.FreeAddr(t)+"/healthz").exits(1, "connection refused")
	walferry(t, "healthcheck", "--config", configFile(t, "", "shop@"+servers.FreeAddr(t))).exits(1, "admin.listen is empty")
}

func TestExitCode(t *testing.T) {
	stopped := func(c bridge.Class) error { return &bridge.Error{Database: "shop", Class: c, Err: errors.New("why")} }
	for _, test := range []struct {
		err  error
		want int
	}{
		{nil, 0},
		{errors.New("anything"), 1},
		{stopped(bridge.Fatal), 1},
		{stopped(bridge.Poison), 65},
		{stopped(bridge.Lost), 66},
		{errors.Join(nil, stopped(bridge.Lost)), 66},
		{errors.Join(stopped(bridge.Poison), stopped(bridge.Fatal)), 65},
		{&usageError{errors.New("why")}, 64},
		{&defectsError{[]string{"shop"}}, 68},
		{errors.Join(stopped(bridge.Fatal)), 1},
		{&configError{errors.New("why")}, 78},
		{fmt.Errorf("load: %w", config.Errors{{Message: "why"}}), 78},
	} {
		if got := exitCode(test.err); got != test.want {
			t.Errorf("%v: exit code %d, want %d", test.err, got, test.want)
		}
	}
}

func TestReportsForPeople(t *testing.T) {
	var b strings.Builder
	err := printReports(&b, &advisor{}, []status.Report{
		{
			Database: "shop",
			Slot: &source.SlotStatus{
				Name: "walferry", Active: true, WALStatus: "reserved", RestartLSN: "0/1500000", ConfirmedFlushLSN: "0/1500100",
				RestartLagBytes: 3 << 20, ConfirmedLagBytes: 2048, SafeWALSizeBytes: -1,
			},
			Assessment: flow.Assessment{Progress: &flow.Judgement{Verdict: flow.Flowing}}, Behind: new(0.5),
			Running: &monitor.Status{
				State: monitor.Streaming, Role: "leader", Ready: true, Inflight: 7, Sessions: 2, LastEvent: time.Now().Add(-3 * time.Minute),
				Retention: &monitor.RetentionStatus{Slot: "keep", From: "0/1400000", WAL: 4 << 20, Problem: "nothing advances it"},
			},
		},
		{
			Database: "billing", Assessment: flow.Assessment{Progress: flow.Judge(flow.Facts{Watch: &flow.Watch{Dropped: true}})},
			Running: &monitor.Status{State: monitor.SlotLost, Role: "none"}, Errors: []string{"no slot"},
		},
	}, false)
	if err != nil {
		t.Fatal(err)
	}
	words := regexp.MustCompile(` +`).ReplaceAllString(b.String(), " ")
	for _, want := range []string{
		"2 databases: 1 halted (billing), 1 flowing (shop)\nbilling: halted", "\nshop: flowing\n behind 0.5 seconds\n",
		"slot walferry active true, wal_status reserved", "confirmed_flush_lsn 0/1500100 2.0 KiB behind", "restart_lsn 0/1500000 3.0 MiB of WAL kept",
		"bridge streaming role leader, ready true", "in flight 7 events 2 sessions so far", "last event 3 minutes ago",
		"replay from 0/1400000 4.0 MiB of WAL kept by slot keep\n problem nothing advances it\n",
		"billing: halted: the slot is lost", "bridge halted role none", "last event none yet", "problem no slot",
	} {
		if !strings.Contains(words, want) {
			t.Errorf("no %q in\n%s", want, words)
		}
	}
}

func TestMain(m *testing.M) {
	// Kafka's client may log just after it is closed. zerolog would report that on os.Stderr, which the next test has replaced by then.
	zerolog.ErrorHandler = func(error) {}
	os.Exit(m.Run())
}
