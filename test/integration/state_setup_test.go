package integration

import (
	"fmt"
	"os"
	"testing"

	"github.com/walferry/walferry/internal/config"
)

// withOwnRole makes walferry log in with a role that does not exist yet.
func (f *fileWorld) withOwnRole() *fileWorld {
	c := f.conn.Config()
	f.cfg.Databases[0].DSN = config.Secret(fmt.Sprintf("postgres://%s:secret@%s:%d/%[1]s?sslmode=disable", f.prefix, c.Host, c.Port))
	return f
}

func (w *world) hasStateSchema() bool {
	return w.query("SELECT (to_regnamespace('walferry_state') IS NOT NULL)::text") == "true"
}

func TestPostgresStateByAnAdministrator(t *testing.T) {
	f := newFileWorld(t, newest(t)).withOwnRole()
	admin := " --admin-dsn " + f.admin
	f.ends("init"+admin, 0, "created role", "created the tables of schema walferry_state", "wrote the first checkpoint")
	f.ends("init", 0)
	f.insert("k", "1")
	f.catchUp()
	f.fileHas("1")

	f.ends("doctor", 0, "may write to it", "agrees with the slot", "is restored too")
	f.exec("REVOKE UPDATE ON walferry_state.checkpoints FROM " + f.prefix)
	f.ends("doctor", 1, "may not write", "GRANT SELECT, INSERT, UPDATE, DELETE")
	f.ends("init"+admin, 0, "use schema walferry_state")

	f.ends("drop --yes", 0, "dropped checkpoints")
	if _, err := os.Stat(f.cfg.Sink.File + ".checkpoint"); !os.IsNotExist(err) || !f.hasStateSchema() {
		t.Errorf("the copy of the checkpoint must be gone (%v), and the schema must stay", err)
	}
	if f.ends("drop --yes --tables"+admin, 0, "dropped dead letters"); f.hasStateSchema() {
		t.Error("the schema is still there")
	}
}

func TestPostgresStateByAMigration(t *testing.T) {
	f := newFileWorld(t, oldest(t)).withOwnRole()
	f.exec("CREATE ROLE " + f.prefix + " LOGIN REPLICATION PASSWORD 'secret'")
	f.ends("init", 1, "cannot be created", "--admin-dsn", "--print")
	script := f.ends("init --print", 0)
	f.exec(script)
	f.exec(script)
	f.ends("init", 0)
	f.insert("k", "1")
	f.catchUp()
	f.fileHas("1")

	f.exec("UPDATE walferry_state.version SET version = 2")
	f.ends("run", 1, "another version: 2")
}

func TestPostgresStateOnAnotherServer(t *testing.T) {
	f, other := newFileWorld(t, newest(t)), bareWorld(t, oldest(t), "", nil)
	f.state = fmt.Sprintf("dsn_file: %q", writeFile(t, other.dsn()))
	f.exec(f.ends("init --print", 0, "in the database of state.dsn"))
	f.ends("init", 0, "schema walferry_state of state.dsn")
	f.insert("k", "1")
	f.catchUp()
	f.fileHas("1")
	if f.hasStateSchema() {
		t.Error("the database of the events has the schema")
	}

	neighbor := newFileWorld(t, newest(t))
	neighbor.state = f.state
	neighbor.ends("init", 0)
	f.ends("drop --yes --tables", 0)
	neighbor.catchUp()
	if neighbor.ends("drop --yes --tables", 0); other.hasStateSchema() {
		t.Error("the schema is still there")
	}
}

func TestPostgresStateForASlotInUse(t *testing.T) {
	f := &fileWorld{world: newWorld(t, newest(t), toFile(t))}
	f.insert("k", "1")
	f.drainAll()
	f.insert("k", "2")
	f.ends("run", 1, "schema walferry_state has no checkpoint", "--adopt-slot")
	f.ends("run --adopt-slot --until-lsn "+f.walEnd(), 0)
	f.fileHas("1 2")
}
