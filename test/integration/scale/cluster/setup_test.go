package cluster

import (
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestOneAdministratorServesTheDatabasesOfAServer(t *testing.T) {
	for name, keys := range map[string]string{"wal": fromWAL, "poll": byPolling} {
		t.Run(name, func(t *testing.T) {
			pg := site.Postgres(t, servers.PostgresOptions{})
			d := deploy(t, pg, 3, brokers.JetStream)
			admin := " --admin-dsn " + pg.DSN("")
			role := d.Name
			d.configure(role, keys)
			world.ReplaceInFile(t, d.Path, d.databases[2].DSNOf(role), "postgres://u@"+servers.HeldAddr(t)+"/elsewhere")
			d.Do(64, "init"+admin, "choose one with --database")
			if got := d.Query("SELECT concat(to_regrole($1), to_regclass('outbox'))", role); got != "" {
				t.Fatalf("a refused init has created %s", got)
			}

			d.configure(role, keys)
			world.ReplaceInFile(t, d.Path, "/"+d.Name+"?", "/?") // the first database has the name of the role, which is the default
			expectCount(t, d.Do(0, "init"+admin), "created role", 1)
			leader := d.lead()
			for _, s := range d.databases {
				s.Exec(site.InsertOutbox, "a", `"a1"`)
			}
			d.Expect("a1 a1 a1")
			d.Do(0, "prune --keep 1ms"+admin)
			leader.Stop()
			d.AwaitQuery("0", "SELECT count(*) FROM pg_stat_replication")
			d.Do(0, "drop --tables --yes"+admin)
			for _, s := range d.databases {
				if s.Query("SELECT to_regclass('outbox')") != "" {
					t.Errorf("database %s still has its table", s.Name)
				}
			}
		})
	}
}

func TestDropAfterTheDatabaseIsGone(t *testing.T) {
	pg := site.Postgres(t, servers.PostgresOptions{})
	rename := func(d deployment, advice string) {
		expectCount(d.T, advice, "an entry with another name", 1)
		world.ReplaceInFile(d.T, d.Path, "name: "+d.Name, "name: later")
	}
	dropAgain := func(d deployment, advice string) {
		d.Do(0, regexp.MustCompile("run `walferry (.*?)` before").FindStringSubmatch(advice)[1]+" --yes")
	}
	doNothing := func(d deployment, advice string) { expectCount(d.T, advice, "later database", 0) }
	for name, test := range map[string]struct {
		keys   string
		follow func(d deployment, advice string)
	}{
		"another name":              {fromWAL, rename},
		"another name with polling": {byPolling, rename},
		"the same name":             {fromWAL, dropAgain},
		"state in the database":     {fromWAL + ", state: {store: postgres}", doNothing},
	} {
		t.Run(name, func(t *testing.T) {
			d := deploy(t, pg, 1, brokers.JetStream)
			d.configure("postgres", test.keys+", audit: true")
			var written []string
			publish := func(text string) {
				d.Write(text)
				written = append(written, text)
				leader := d.lead()
				d.Expect(strings.Join(written, " "))
				leader.Stop()
				d.AwaitQuery("0", "SELECT count(*) FROM pg_stat_replication")
			}
			d.Do(0, "init")
			publish("a1")

			world.ReplaceInFile(t, d.Path, "/"+d.Name, "/mistyped")
			d.Do(1, "drop --yes", "nothing was dropped", "correct the dsn")
			world.ReplaceInFile(t, d.Path, "/mistyped", "/"+d.Name)
			publish("a2")

			server := &site.Site{T: t, DSN: pg.DSN("postgres")}
			server.Exec("DROP DATABASE " + d.Name + " WITH (FORCE)")
			drop := d.Start("drop", "--yes")
			drop.Exit(1, "remove its entry")
			if t.Failed() {
				return
			}
			server.Exec("CREATE DATABASE " + d.Name)
			test.follow(d, drop.Output())
			d.Do(0, "init")
			publish("a3")
			d.lead()
			d.Do(0, "audit")
			d.Do(0, "doctor")
		})
	}
}
