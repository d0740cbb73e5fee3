package saga

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/saga/internal/tables"
)

// Schema returns the statements that create the tables in a schema, for a migration. "" is public. The service needs the rights SELECT,
// INSERT, UPDATE and DELETE.
func Schema(schema string) string {
	names := tables.In(schema)
	return fmt.Sprintf(`CREATE TABLE IF NOT EXISTS %[1]s (
  saga text COLLATE "C" NOT NULL,
  id text COLLATE "C" NOT NULL,
  version smallint NOT NULL DEFAULT 1,
  state text COLLATE "C" NOT NULL,
  data json NOT NULL,
  progress json NOT NULL,
  started_at timestamptz NOT NULL,
  finished_at timestamptz,
  due_at timestamptz,
  failures int NOT NULL DEFAULT 0,
  PRIMARY KEY (saga, id)
);
CREATE INDEX IF NOT EXISTS saga_instances_state ON %[1]s (state, started_at);
CREATE INDEX IF NOT EXISTS saga_instances_due ON %[1]s (due_at) WHERE due_at IS NOT NULL;

CREATE TABLE IF NOT EXISTS %[2]s (
  saga text COLLATE "C" NOT NULL,
  id text COLLATE "C" NOT NULL,
  step text COLLATE "C" NOT NULL,
  version smallint NOT NULL DEFAULT 1,
  state text NOT NULL DEFAULT 'pending',
  reason text NOT NULL DEFAULT '',
  data json NOT NULL DEFAULT '{}',
  headers json NOT NULL,
  started_at timestamptz,
  updated_at timestamptz NOT NULL DEFAULT now(),
  due_at timestamptz,
  failures int NOT NULL DEFAULT 0,
  PRIMARY KEY (saga, id, step)
);
CREATE INDEX IF NOT EXISTS saga_barriers_started ON %[2]s (started_at) WHERE started_at IS NOT NULL;
CREATE INDEX IF NOT EXISTS saga_barriers_due ON %[2]s (due_at) WHERE due_at IS NOT NULL;

CREATE TABLE IF NOT EXISTS %[3]s (
  saga text COLLATE "C" PRIMARY KEY,
  started_at timestamptz NOT NULL
);

CREATE TABLE IF NOT EXISTS %[4]s (
  name text COLLATE "C" PRIMARY KEY,
  version smallint NOT NULL DEFAULT 1,
  event json NOT NULL,
  period interval,
  due_at timestamptz NOT NULL,
  failures int NOT NULL DEFAULT 0
);
CREATE INDEX IF NOT EXISTS saga_timers_due ON %[4]s (due_at);
CREATE INDEX IF NOT EXISTS saga_timers_failing ON %[4]s (failures) WHERE failures > 0`,
		names.Instances, names.Barriers, names.Horizons, names.Timers)
}

// checkVersion keeps this code from changing a row that a later release has written in another format.
func checkVersion(version int) error {
	if version != 1 {
		return fmt.Errorf("the row has version %d, and this program knows only 1: upgrade the module saga", version)
	}
	return nil
}

func checkTable(ctx context.Context, tx pgx.Tx, name, key, others string) error {
	_, err := tx.Exec(ctx, fmt.Sprintf(`
		EXPLAIN INSERT INTO %[1]s (%[2]s, %[3]s) SELECT %[2]s, %[3]s FROM %[1]s ON CONFLICT (%[2]s) DO NOTHING;
		EXPLAIN UPDATE %[1]s SET (%[3]s) = ROW(%[3]s);
		EXPLAIN DELETE FROM %[1]s`, name, key, others))
	if err != nil {
		return err
	}
	var logged bool
	err = tx.QueryRow(ctx, `SELECT relpersistence = 'p' FROM pg_catalog.pg_class WHERE oid = $1::text::regclass`, name).Scan(&logged)
	if err == nil && !logged {
		return fmt.Errorf("a crash would empty it: ALTER TABLE %s SET LOGGED", name)
	}
	return err
}

// explain adds the action to an error, and what to do about it. It returns nil for nil.
func explain(action string, err error) error {
	if err == nil {
		return nil
	}
	remedy := ""
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if ok && strings.Contains(action+refused.Message, "saga_") { // not about a table of the service
		switch refused.Code {
		case "42P01", "3F000", "42703", "42P10": // no such table, schema, column or key
			remedy = "; a migration must create the tables of sagas as Engine.Schema says"
		case "42501":
			remedy = "; the role needs SELECT, INSERT, UPDATE and DELETE on the tables of sagas"
		}
	}
	return fmt.Errorf("saga: %s: %w%s", action, err, remedy)
}
