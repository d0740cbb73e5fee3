package checks

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/replication"
)

const standbyNames = "synchronous_standby_names"

// checkSynchronous checks whether synchronous_standby_names makes commits wait for walferry, or has *.
func (c *checker) checkSynchronous(ctx context.Context) error {
	names := c.settings.synchronous
	application := cmp.Or(c.Config.RuntimeParams["application_name"], "walferry/"+c.DB.Database.Slot)
	switch replication.ParseStandbyList(names, application) {
	case replication.NamesIt:
		c.Add(finding.Warning, standbyNames, fmt.Sprintf("is %s, which takes walferry for a standby", names),
			monitor.SynchronousHarm, "take "+application+" out of "+standbyNames)
	case replication.Wildcard:
		return c.checkWildcard(ctx)
	case replication.EmptyList, replication.NamesOthers:
	}
	return nil
}

// checkWildcard fails if commits wait, because no standby server is connected. A client of logical
// replication counts as one only if the list names it.
func (c *checker) checkWildcard(ctx context.Context) error {
	names := c.settings.synchronous
	rows, _ := c.Conn.Query(ctx, `/* walferry:walsenders */ select r.application_name, a.datid is null
		from pg_catalog.pg_stat_replication r join pg_catalog.pg_stat_activity a using (pid)`) // ForEachRow returns the query's error
	var application string
	var isPhysical, hasStandby bool
	_, err := pgx.ForEachRow(rows, []any{&application, &isPhysical}, func() error {
		isNamed := replication.ParseStandbyList(names, application) == replication.NamesIt
		hasStandby = hasStandby || isPhysical || isNamed
		return nil
	})
	if err != nil {
		return fmt.Errorf("look for standby servers: %w", err)
	}

	if hasStandby {
		c.Add(finding.Note, standbyNames, fmt.Sprintf("is %s, and * matches walferry too", names),
			"each confirmation of walferry can delay a commit for seconds, and any open transaction with an ID keeps WAL in the slot",
			"name the standby servers instead of *")
		return nil
	}

	status, harm := finding.Failure, "commits and their events wait until one is"
	if c.settings.commitsLocally {
		status, harm = finding.Warning, "commits of sessions that turn synchronous_commit on wait until one is"
	}
	c.Add(status, standbyNames, fmt.Sprintf("is %s, and no standby server is connected", names),
		harm+": start it. Only if the server is meant to have none, empty the setting",
		"ALTER SYSTEM SET "+standbyNames+" = '';", reload)
	return nil
}
