package setup

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestExitCodesOfConfigurations(t *testing.T) {
	world.Parallel(t)
	const good = "databases:\n  - {name: shop, dsn: 'postgres://walferry:hunter2@127.0.0.1:1/shop', slot: s, publication: p}\nkafka: {brokers: '127.0.0.1:1'}\n"
	for name, test := range map[string]struct {
		content string
		says    []string
	}{
		"unknown key":        {good + "kafak: {}\n", []string{"walferry.yaml:4:1", `"kafak"`, `did you mean "kafka"?`}},
		"several mistakes":   {"databases:\n  - {name: Shop, dsn: 'x=', slot: s}\nkafka: {max_record: 1TB}\n", []string{"databases[0].name", "databases[0].publication", "kafka.brokers", "kafka.max_record"}},
		"no YAML":            {"databases: [", []string{"walferry.yaml:1"}},
		"empty":              {"", []string{"databases"}},
		"variable not set":   {strings.Replace(good, "hunter2", "${NOBODY_SETS_THIS}", 1), []string{"walferry.yaml:2", "NOBODY_SETS_THIS"}},
		"password file gone": {strings.Replace(good, "slot: s", "slot: s, password_file: /nonexistent/secret", 1), []string{"walferry.yaml:2:95: databases[0].password_file", "cannot be read"}},
	} {
		t.Run(name, func(t *testing.T) {
			path := world.WriteFile(t, test.content)
			for _, command := range [][]string{{"run"}, {"init"}, {"init", "--print"}, {"status"}, {"healthcheck"}, {"config", "validate"}} {
				stderr := world.MustExit(t, 78, append(command, "--config", path), test.says...)
				if strings.Contains(stderr, "hunter2") {
					t.Errorf("walferry %s shows a password:\n%s", command, stderr)
				}
			}
		})
	}
	world.MustExit(t, 78, []string{"run", "--config", filepath.Join(t.TempDir(), "missing.yaml")}, "missing.yaml", "no such file")
	world.MustExit(t, 0, []string{"config", "validate", "--config", world.WriteFile(t, good)})
}

func TestExitCodesOfUsage(t *testing.T) {
	world.Parallel(t)
	path := world.WriteFile(t, "databases: [{name: a, dsn: 'host=127.0.0.1', slot: a, publication: p}, {name: b, dsn: 'host=127.0.0.1', slot: b, publication: p}]\nkafka: {brokers: '127.0.0.1:1'}\n")
	for _, test := range []struct {
		args string
		says string
	}{
		{"run --no-such-flag", "--no-such-flag"},
		{"run extra", "extra"},
		{"run --until-lsn x --config " + path, `"x" is not an LSN such as 16/B374D848`},
		{"run --until-lsn 0/1 --config " + path, "needs one database, the configuration has 2"},
		{"frobnicate", `unknown command "frobnicate"`},
		{"config frobnicate", "frobnicate"},
	} {
		world.MustExit(t, 64, strings.Fields(test.args), test.says)
	}
	for _, args := range []string{"--help", "version", "run --help", "config --help"} {
		world.MustExit(t, 0, strings.Fields(args))
	}
}

func TestExitCodesOfRun(t *testing.T) {
	world.Parallel(t)
	t.Run("poison", func(t *testing.T) {
		w := world.New(t, world.Newest(t), func(c *config.Config) { c.Kafka.MaxRecord = 1 << 10 })
		want := w.Order("k", "1")
		before := w.Postgres().InsertLSN()
		w.Order("k", `"`+world.Noise(2000, 1)+`"`)
		w.Order("k", "3")
		for range 2 {
			stderr := world.MustExit(t, 65, []string{"run", "--until-lsn", w.Postgres().WALEnd(), "--config", w.ConfigFile("")}, "cannot be published",
				"max_record", w.Prefix+".order")
			w.Postgres().MustNotConfirm(before, stderr)
			w.MustPublish("order", want)
		}
	})
	t.Run("admin.listen is taken", func(t *testing.T) {
		w := world.New(t, world.Newest(t), nil)
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		world.MustExit(t, 1, []string{"run", "--config", w.ConfigFile(l.Addr().String())}, "admin.listen", l.Addr().String(), "in use", "is another walferry running?")
	})
	t.Run("database is missing", func(t *testing.T) {
		w := world.Bare(t, world.Newest(t), "", func(c *config.Config) {
			c.Databases[0].DSN = config.Secret(strings.Replace(string(c.Databases[0].DSN), "?", "_missing?", 1))
		})
		for _, command := range []string{"run", "init"} {
			world.MustExit(t, 1, []string{command, "--config", w.ConfigFile("")}, w.Prefix+"_missing", "does not exist")
		}
	})
	t.Run("slot is missing", func(t *testing.T) {
		w := world.New(t, world.Newest(t), nil)
		w.Exec("SELECT pg_drop_replication_slot($1)", w.Prefix)
		world.MustExit(t, 67, []string{"run", "--config", w.ConfigFile("")}, w.Prefix, "does not exist any more", "walferry init --accept-gap")
		w.Cfg.Checkpoint.Topic = ""
		world.MustExit(t, 1, []string{"run", "--config", w.ConfigFile("")}, w.Prefix, "does not exist", "walferry init")
		world.MustExit(t, 1, []string{"status", "--config", w.ConfigFile("")}, "cannot be read")
	})
}

func TestExitCodeOfAWrongPassword(t *testing.T) {
	world.Parallel(t)
	pg := world.OwnPostgres(t, servers.NewestPostgres, servers.PostgresOptions{})
	w := world.New(t, pg.DSN("postgres"), nil)
	w.Exec("CREATE ROLE ferryman LOGIN REPLICATION PASSWORD 'right one'")
	hba := "host all ferryman 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n"
	if err := os.WriteFile(filepath.Join(pg.DataDir(), "pg_hba.conf"), []byte(hba), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := pg.SetConf(t.Context(), nil); err != nil { // reloads
		t.Fatal(err)
	}
	w.As("ferryman")
	dsn := w.Cfg.Databases[0].DSN
	w.Cfg.Databases[0].DSN = dsn + "&password=wrong-one"
	for _, command := range []string{"run", "init", "status"} {
		stdout, stderr := world.Walferry(t, command, "--config", w.ConfigFile("")).Exit(1)
		if said := stdout + stderr; !strings.Contains(said, "28P01") || strings.Contains(said, "wrong-one") {
			t.Errorf("walferry %s says %q, want SQLSTATE 28P01 and no password", command, said)
		}
	}
	want := w.Order("k", "1")
	end := w.Postgres().WALEnd()
	w.Cfg.Databases[0].DSN = dsn + "&password=right%20one"
	world.Walferry(t, "run", "--until-lsn", end, "--config", w.ConfigFile("")).Exit(0)
	w.MustPublish("order", want)
}
