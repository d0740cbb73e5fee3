package catchup

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
)

// checkHooks fails if an extension may hold back the walsender until standbys have its WAL. Readers would pass that, and a promotion could
// then take away transactions that are published.
//
// pg_failover_slots has a setting for it. Any other library may do the same, unless it is known not to. That matters only if there are standbys.
func (c *conn) checkHooks(ctx context.Context) error {
	var setting, libraries string
	var standbys, visible bool
	err := c.ask(ctx, `/* walferry:hooks */ select
		case when current_setting('pg_failover_slots.standby_slots_min_confirmed', true) = '0' then ''
			else coalesce(current_setting('pg_failover_slots.standby_slot_names', true), '') end,
		current_setting('synchronous_standby_names') <> '' or exists (select from pg_catalog.pg_replication_slots where slot_type = 'physical')
			or exists (select from pg_catalog.pg_stat_replication join pg_catalog.pg_stat_activity using (pid) where datid is null),
		count(*) = 3, coalesce(string_agg(setting, ','), '') from pg_catalog.pg_settings
		where name in ('shared_preload_libraries', 'session_preload_libraries', 'local_preload_libraries')`).Scan(&setting, &standbys, &visible, &libraries)
	switch unknown := unknownLibraries(libraries); {
	case err != nil:
		return fmt.Errorf("look for extensions that hold back the walsender: %w", err)
	case strings.TrimSpace(setting) != "":
		return hint.Errorf("on Postgres 17 and later, use synchronized_standby_slots instead",
			"pg_failover_slots.standby_slot_names makes only the walsender wait for standbys")
	case !standbys:
		return nil
	case !visible:
		return hint.Errorf(fmt.Sprintf("GRANT pg_read_all_settings TO %s;", pg.QuoteIdentifier(c.role)),
			"the server has standbys, and role %q may not see whether a preloaded library makes the walsender wait for them", c.role)
	case len(unknown) > 0:
		return hint.Errorf("remove the library if it is not needed, or else set `catch_up: off`",
			"the server preloads %s, which may make the walsender wait for its standbys", strings.Join(unknown, ", "))
	}
	return nil
}

// unknownLibraries returns the libraries of a setting's list that may replace PqCommMethods, through which a walsender sends.
func unknownLibraries(list string) (unknown []string) {
	known := []string{
		"auth_delay", "auto_explain", "basebackup_to_shell", "basic_archive", "passwordcheck", "pg_overexplain", "pg_prewarm", "pg_stat_statements",
		"pgoutput", "plperl", "plpgsql", "plpython3", "pltcl", "sepgsql", "test_decoding", // up to here, they come with Postgres
		"pg_cron", "pgaudit",
		"pg_failover_slots", // it waits only with its setting
	}
	for item := range strings.SplitSeq(list, ",") {
		item = strings.Trim(item, " \t\r\n\"")
		if item == "" {
			continue
		}
		if name := strings.TrimSuffix(path.Base(item), ".so"); !slices.Contains(known, name) {
			unknown = append(unknown, name)
		}
	}
	return unknown
}
