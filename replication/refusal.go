package replication

import (
	"context"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
)

// decodes reports whether a server allows logical slots. From Postgres 19 on, the first one turns logical decoding on.
func decodes(walLevel string, version int) bool {
	return walLevel == "logical" || walLevel == "replica" && version >= 190000
}

// walLevelError says how to turn logical decoding on. Providers forbid ALTER SYSTEM, and are known by settings of their own.
func walLevelError(ctx context.Context, conn *pgx.Conn, walLevel string) error {
	advice := "ALTER SYSTEM SET wal_level = 'logical'; -- then restart Postgres"
	_ = conn.QueryRow(ctx, `/* walferry:provider */ select advice from (values
		('rds.logical_replication', 'set rds.logical_replication to 1 in the parameter group (on Aurora: of the cluster), and reboot'),
		('cloudsql.logical_decoding', 'turn the flag cloudsql.logical_decoding on, which restarts the instance'),
		('alloydb.logical_decoding', 'turn the flag alloydb.logical_decoding on, which restarts the instance'),
		('azure.extensions', 'set the server parameter wal_level to logical, and restart the server'),
		('neon.timeline_id', 'enable logical replication in the settings of the Neon project')
		) providers(setting, advice) where current_setting(setting, true) is not null`).Scan(&advice) // without a row, the advice stays
	return hint.Errorf(advice+". Or poll the tables, with source: poll (docs/guides/polling.md)", "wal_level is %s", walLevel)
}

// blameWALLevel returns the error for a wrong wal_level instead of err, if that is its cause. Aurora then refuses pg_current_wal_lsn().
func blameWALLevel(ctx context.Context, conn *pgx.Conn, err error) error {
	if sqlState(err) != pgerrcode.ObjectNotInPrerequisiteState {
		return err
	}
	var walLevel string
	if conn.QueryRow(ctx, `/* walferry:level */ select current_setting('wal_level')`).Scan(&walLevel) != nil || walLevel == "logical" {
		return err
	}
	return walLevelError(ctx, conn, walLevel)
}

// nameGrants adds the missing GRANT statements to err, if it is a lack of rights. Postgres gives these rights to everybody, unless
// somebody revokes them.
func nameGrants(ctx context.Context, conn *pgx.Conn, err error) error {
	if sqlState(err) != pgerrcode.InsufficientPrivilege {
		return err
	}
	var grants string
	failed := conn.QueryRow(ctx, `/* walferry:grants */ select string_agg('GRANT ' || what || ' TO ' || $1 || ';', ' ' order by what) from (
		select format('EXECUTE ON FUNCTION pg_catalog.%I(%s)', proname, oidvectortypes(proargtypes)) from pg_catalog.pg_proc
		where pronamespace = 'pg_catalog'::regnamespace and not has_function_privilege(oid, 'EXECUTE') and proname in ('pg_control_system',
			'pg_is_in_recovery', 'pg_walfile_name', 'pg_current_wal_lsn', 'pg_current_wal_insert_lsn', 'pg_last_wal_replay_lsn',
			'pg_current_snapshot', 'pg_get_replication_slots', 'pg_show_all_settings')
		union all select 'SELECT ON ' || name from unnest(array['pg_catalog.pg_settings', 'pg_catalog.pg_replication_slots',
			'pg_catalog.pg_stat_activity', 'pg_catalog.pg_stat_replication']) name where not has_table_privilege(name, 'SELECT')
		) missing(what)`, pg.QuoteIdentifier(conn.Config().User)).Scan(&grants)
	if failed != nil { // also if none of these is missing
		return err
	}
	return &RightsError{Grants: grants, Err: err}
}

// RightsError means that the role may not read what Postgres says about itself and its slots.
type RightsError struct {
	Grants string // SQL that gives the missing rights
	Err    error
}

func (e *RightsError) Error() string { return e.Err.Error() }

func (e *RightsError) Unwrap() error { return e.Err }

// explainRefusal finds out why a query about the server or its slots has failed, where the server's error would mislead.
func explainRefusal(ctx context.Context, conn *pgx.Conn, err error) error {
	return nameGrants(ctx, conn, blameWALLevel(ctx, conn, err))
}

// GrantSQL returns the statement that lets a role create slots. Amazon RDS forbids the REPLICATION attribute, so there it grants rds_replication.
func GrantSQL(ctx context.Context, conn *pgx.Conn, role string) string {
	var rds bool
	err := conn.QueryRow(ctx, `/* walferry:role */ select exists(select from pg_catalog.pg_roles where rolname = 'rds_replication')`).Scan(&rds)
	if err == nil && rds {
		return "GRANT rds_replication TO " + pg.QuoteIdentifier(role)
	}
	return "ALTER ROLE " + pg.QuoteIdentifier(role) + " LOGIN REPLICATION"
}
