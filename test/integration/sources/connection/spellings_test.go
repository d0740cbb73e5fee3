package connection

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

// Each form logs in with a password that needs escapes in all of them. Neither walferry nor the server prints it.
func TestConnectionStringsOfOtherDriversLogIn(t *testing.T) {
	world.Parallel(t)
	pg, secure := world.SecurePostgres(t)
	secure.Exec("DROP ROLE known")
	w := world.Bare(t, pg.DSN("postgres"), "", nil)
	const password = `s3cret'\;"@/+`
	escaped, place := url.QueryEscape(password), fmt.Sprintf("127.0.0.1:%d/%s", pg.Port(), w.Prefix)
	npgsql := fmt.Sprintf(`Host=127.0.0.1;Port=%d;Database=%s;Username=known`, pg.Port(), w.Prefix)
	run := func(dsn, more string, code int, args ...string) {
		t.Helper()
		w.Cfg.Databases[0].DSN = config.Secret(dsn)
		path := w.ConfigFile("")
		world.ReplaceInFile(t, path, "    slot: ", more+"\n    slot: ")
		stdout, stderr := world.Walferry(t, append(args, "--config", path)...).Exit(code)
		if strings.Contains(stdout+stderr+pg.Log(), "s3cret") {
			t.Errorf("%s shows the password:\n%s%s%s", dsn, stdout, stderr, pg.Log())
		}
	}
	run(npgsql, fmt.Sprintf("    password: %q", password), 0, "init", "--admin-dsn", "DATABASE_URL='"+pg.DSN("postgres")+"'")
	var want []world.Content
	for _, test := range [][2]string{
		{"postgresql+psycopg://known:" + escaped + "@" + place + "?sslmode=disable"},
		{` "postgres://known:` + escaped + "@" + place + `?schema=public"`},
		{"jdbc:postgresql://" + place + "?user=known&password=" + escaped},
		{npgsql + `;Password="` + strings.ReplaceAll(password, `"`, `""`) + `";SSL Mode=Disable`},
		{npgsql, "    password_file: " + world.WriteFile(t, "\ufeff"+password+"\r\n\r\n")},
	} {
		want = world.Concat(want, w.Order("k", "1"))
		run(test[0], test[1], 0, "run", "--until-lsn", w.Postgres().WALEnd())
	}
	w.MustPublish("order", want)
	run("'postgres://known:"+escaped+"@"+place+"?sslmode=require", "", 78, "run")
}

func TestReplayFromAPastedPositionOrTime(t *testing.T) {
	world.Parallel(t)
	w := world.Retained(t, world.Newest(t), nil)
	w.Order("k", "1")
	w.Order("k", "2")
	w.Order("k", "3")
	w.DrainAll()
	path, records := w.ConfigFile(""), w.Records()
	second, third := world.Header(records[1], "walferry-position"), world.Header(records[2], "walferry-position")
	stdout, _ := world.Walferry(t, "replay", "-c", path, "--to", "stdout", "--from-lsn", "walferry-position:"+second, "--to-lsn", third).Exit(0)
	if strings.Count(stdout, "\n") != 1 || !strings.Contains(stdout, world.Header(records[1], "id")) {
		t.Errorf("got %s, want only event %s", stdout, second)
	}
	for _, foreign := range []string{"1" + second[strings.Index(second, "/"):], strings.Replace(second, "/1/", "/2/", 1)} {
		for _, from := range []string{"--from-table=false", "--from-table"} {
			if _, stderr := world.Walferry(t, "replay", "-c", path, from, "--from-lsn", foreign).Exit(1); !strings.Contains(stderr, "from another cluster or timeline") {
				t.Errorf("%s: got %s", foreign, stderr)
			}
		}
	}

	// The refusal names the time that walferry has understood.
	w.Exec("SET timezone = 'Asia/Kolkata'")
	printed := w.Query("SELECT '2020-03-01 10:00:00.038672Z'::timestamptz::text")
	if _, stderr := world.Walferry(t, "replay", "-c", path, "--from-time", printed).Exit(1); !strings.Contains(stderr, "2020-03-01T15:30:00+05:30") {
		t.Errorf("%s: got %s", printed, stderr)
	}
}
