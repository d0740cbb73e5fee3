package checks

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
)

// copySQL copies slot $1 and drops the copy, if the server has room. That loads the plugin, but decodes nothing and waits for nothing.
const copySQL = `select pg_drop_replication_slot((pg_copy_logical_replication_slot(slot_name, 'walferry_check_' || pg_backend_pid(), true)).slot_name)
	from pg_catalog.pg_replication_slots where slot_name = $1 and plugin = 'pgoutput' and database = current_database() and wal_status <> 'lost'
		and (select count(*) from pg_catalog.pg_replication_slots) < current_setting('max_replication_slots')::int`

// checkPlugin reports that output_plugin_libraries lacks pgoutput. A running session is not affected by that, so nothing else shows it.
func (c *checker) checkPlugin(ctx context.Context) error {
	forbidden, err := c.forbidsPlugin(ctx)
	if forbidden {
		c.Add(finding.Failure, "output_plugin_libraries", "it lacks pgoutput", "Postgres refuses each new slot and each new stream of walferry", hint.AllowPlugin)
	}
	return err
}

// forbidsPlugin reads the setting. Postgres hides it from a role without pg_read_all_settings, which therefore tries the plugin.
func (c *checker) forbidsPlugin(ctx context.Context) (bool, error) {
	var allowed string
	err := c.Conn.QueryRow(ctx, `select setting from pg_catalog.pg_settings where name = 'output_plugin_libraries'`).Scan(&allowed)
	switch {
	case err == nil:
		isPgoutput := func(name string) bool { return strings.Trim(name, "\" \t") == "pgoutput" }
		return !slices.ContainsFunc(strings.Split(allowed, ","), isPgoutput), nil
	case !errors.Is(err, pgx.ErrNoRows):
		return false, fmt.Errorf("read output_plugin_libraries: %w", err)
	}
	pg.ForbidReuse(c.Conn)
	_, err = c.Conn.Exec(ctx, copySQL, c.DB.Database.Slot)
	return match.PluginRefused(err), nil // other checks report what else is wrong with the role or the slot
}
