package state

import (
	"fmt"
	"os"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

// withOwnRole makes walferry log in with a role that does not exist yet.
func (f *fileWorld) withOwnRole() *fileWorld {
	c := f.Conn.Config()
	f.Cfg.Databases[0].DSN = config.Secret(fmt.Sprintf("postgres://%s:secret@%s:%d/%[1]s?sslmode=disable", f.Prefix, c.Host, c.Port))
	return f
}

func hasStateSchema(w *world.World) bool {
	return w.Query("SELECT (to_regnamespace('walferry_state') IS NOT NULL)::text") == "true"
}

func TestPostgresStateByAnAdministrator(t *testing.T) {
	f := newFileWorld(t, world.Newest(t)).withOwnRole()
	admin := " --admin-dsn " + f.Admin
	f.ends("init --json"+admin, 0, "created role", "created the tables of schema walferry_state", "wrote the first checkpoint")
	f.ends("init", 0)
	f.Insert("k", "1")
	f.catchUp()
	fileHas(f.World, "1")

	f.ends("doctor", 0, "may write to it", "agrees with the slot", "is restored too")
	f.Exec("REVOKE UPDATE ON walferry_state.checkpoints FROM " + f.Prefix)
	f.ends("doctor", 1, "may not write", "GRANT SELECT, INSERT, UPDATE, DELETE")
	f.ends("init --json"+admin, 0, "use schema walferry_state")

	f.ends("drop --yes", 0, "dropped checkpoints")
	if _, err := os.Stat(f.Cfg.Sink.File + ".checkpoint"); !os.IsNotExist(err) || !hasStateSchema(f.World) {
		t.Errorf("the copy of the checkpoint must be gone (%v), and the schema must stay", err)
	}
	f.ends("drop --yes --tables"+admin, 0, "dropped dead letters")
	if hasStateSchema(f.World) {
		t.Error("the schema is still there")
	}
}

func TestPostgresStateByAMigration(t *testing.T) {
	f := newFileWorld(t, world.Oldest(t)).withOwnRole()
	f.Exec("CREATE ROLE " + f.Prefix + " LOGIN REPLICATION PASSWORD 'secret'")
	f.ends("init", 1, "cannot be created", "--admin-dsn", "--print")
	script := f.ends("init --print", 0)
	f.Exec(script)
	f.Exec(script)
	f.ends("init", 0)
	f.Insert("k", "1")
	f.catchUp()
	fileHas(f.World, "1")

	f.Exec("UPDATE walferry_state.version SET version = 2")
	f.ends("run", 1, "another version: 2")
}

func TestPostgresStateOnAnotherServer(t *testing.T) {
	f, other := newFileWorld(t, world.Newest(t)), world.Bare(t, world.Oldest(t), "", nil)
	f.state = fmt.Sprintf("dsn_file: %q", world.WriteFile(t, other.DSN()))
	f.Exec(f.ends("init --print", 0, "in the database of state.dsn"))
	f.ends("init", 0, "schema walferry_state of state.dsn")
	f.Insert("k", "1")
	f.catchUp()
	fileHas(f.World, "1")
	if hasStateSchema(f.World) {
		t.Error("the database of the events has the schema")
	}

	neighbor := newFileWorld(t, world.Newest(t))
	neighbor.state = f.state
	neighbor.ends("init", 0)
	f.ends("drop --yes --tables", 0)
	neighbor.catchUp()
	neighbor.ends("drop --yes --tables", 0)
	if hasStateSchema(other) {
		t.Error("the schema is still there")
	}
}

func TestPostgresStateForASlotInUse(t *testing.T) {
	f := &fileWorld{World: world.New(t, world.Newest(t), world.ToFile(t))}
	f.Insert("k", "1")
	f.DrainAll()
	f.Insert("k", "2")
	f.ends("run", 1, "schema walferry_state has no checkpoint", "--adopt-slot")
	f.ends("run --adopt-slot --until-lsn "+f.Postgres().WALEnd(), 0)
	fileHas(f.World, "1 2")
}
