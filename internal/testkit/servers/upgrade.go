package servers

import (
	"context"
	"errors"
	"fmt"
)

// Upgrade runs pg_upgrade from this cluster, which must be stopped and [PostgresOptions.Complete], to a new one of a later version, and
// starts that. The caller must close both.
func (pg *PG) Upgrade(ctx context.Context, version string, opts PostgresOptions) (*PG, error) {
	opts.Complete = true
	next, err := newPG(ctx, version, opts)
	if err != nil {
		return nil, err
	}
	if err = next.initialize(ctx, opts); err == nil {
		upgrade := next.command("pg_upgrade", "--username=postgres", "--no-sync", "--socketdir="+next.DataDir(),
			"--old-bindir="+pg.bin, "--old-datadir="+pg.DataDir(), fmt.Sprint("--old-port=", pg.Port()),
			"--new-bindir="+next.bin, "--new-datadir="+next.DataDir(), fmt.Sprint("--new-port=", next.Port()))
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
