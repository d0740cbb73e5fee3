package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// Upgrade runs pg_upgrade from this cluster, which must be stopped and [PostgresOptions.Complete], to a new one of a later version, and
// starts that. args are more arguments of pg_upgrade, such as --link. The caller must close both clusters.
func (pg *PG) Upgrade(ctx context.Context, version string, opts PostgresOptions, args ...string) (*PG, error) {
	opts.Complete = true
	next, err := newPG(ctx, version, opts)
	if err != nil {
		return nil, err
	}
	if err = next.initialize(ctx, opts); err == nil {
		upgrade := next.command("pg_upgrade", "--username=postgres", "--no-sync", "--socketdir="+next.DataDir(),
			"--old-bindir="+pg.bin, "--old-datadir="+pg.DataDir(), fmt.Sprint("--old-port=", pg.Port()),
			"--new-bindir="+next.bin, "--new-datadir="+next.DataDir(), fmt.Sprint("--new-port=", next.Port()))
		upgrade.Args = append(upgrade.Args, args...)
		var output string
		if output, err = runCommand(ctx, upgrade, next.account); err != nil {
			err = fmt.Errorf("pg_upgrade: %w\n%s", err, output)
		}
	}
	if err == nil {
		err = next.Start(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, next.Close())
	}
	return next, nil
}

// RestoreFrom copies a database of another server with pg_dump and psql. This cluster must be [PostgresOptions.Complete], and must not have
// that database. args are more arguments of pg_dump, such as --schema-only.
func (pg *PG) RestoreFrom(ctx context.Context, source *PG, database string, args ...string) error {
	file := filepath.Join(pg.DataDir(), "dump.sql")
	dump := pg.command("pg_dump", append([]string{"--create", "--file=" + file, "--dbname=" + source.DSN(database)}, args...)...)
	if output, err := runCommand(ctx, dump, pg.account); err != nil {
		return fmt.Errorf("pg_dump: %w\n%s", err, output)
	}

	restore := pg.command("psql", "--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", "--file="+file, "--dbname="+pg.DSN("postgres"))
	if output, err := runCommand(ctx, restore, pg.account); err != nil {
		return fmt.Errorf("psql: %w\n%s", err, output)
	}
	return os.Remove(file)
}
