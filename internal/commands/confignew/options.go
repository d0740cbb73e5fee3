package confignew

import (
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/replication"
)

// chooseAudit turns the audit off if the table does not allow one. Otherwise an alert would fire until the table is changed.
func (f *fitting) chooseAudit(ctx context.Context) error {
	if f.Progress.By == config.ByDelete || f.stateless() {
		return nil
	}
	id := f.table.Columns.Get(f.columns[decode.RoleID])
	t := decode.Table{Schema: f.table.Name.Schema, Name: f.table.Name.Name, Columns: decode.Columns{{Name: id.Name}}}
	if f.timeColumn != "" {
		t.Columns = append(t.Columns, decode.Column{Name: f.timeColumn})
	}
	obstacle, err := audit.NewTable(t, f.timeColumn, nil, 0).Unfit(ctx, f.conn)
	if err != nil {
		return err
	}
	if obstacle == nil && f.timeColumn == "" && f.lacksUUIDv7(ctx, id) {
		obstacle = &audit.Obstacle{Reason: fmt.Sprintf("column %q has no UUIDv7, which would tell the age of a row", id.Name), Hint: audit.SetTimeColumn}
	}
	if obstacle != nil {
		f.noAudit = obstacle.Reason
		f.say("note", "the audit is off, because %s. Correct that before you set audit: true (hint: %s)", obstacle.Reason, obstacle.Hint)
	}
	return nil
}

// lacksUUIDv7 reports whether the rows, or else the column's default, show that the ids are of another kind.
func (f *fitting) lacksUUIDv7(ctx context.Context, id column) bool {
	if ids := f.table.Sample(ctx, id); len(ids) > 0 {
		return !slices.ContainsFunc(ids, audit.IsUUIDv7)
	}
	return id.Default == "gen_random_uuid()" || id.Default == "uuid_generate_v4()"
}

// leastWALLimit is the lowest max_slot_wal_keep_size beside which a new file has retain. The slot needs more than its 1 GiB between two advances.
const leastWALLimit = 2 << 30

// reviewServer leaves retain out if the server could not keep its slot, and warns if it cannot have any.
func (f *fitting) reviewServer(ctx context.Context) error {
	if f.Polls {
		return nil
	}
	if err := replication.CheckCitus(ctx, f.conn, f.table.Name); err != nil {
		return err
	}
	var (
		decodes   bool
		freeSlots int
		walLimit  int64 // negative if there is none
	)
	err := f.conn.QueryRow(ctx, `/* walferry:room */ select
			current_setting('wal_level') = 'logical' or current_setting('wal_level') = 'replica' and current_setting('server_version_num')::int >= 190000,
			current_setting('max_replication_slots')::int - (select count(*) from pg_catalog.pg_replication_slots where database is distinct from current_database()
				or slot_name not in ($1, $1 || '`+retentionSuffix+`')),
			pg_size_bytes(current_setting('max_slot_wal_keep_size'))`, f.slot).Scan(&decodes, &freeSlots, &walLimit)
	if err != nil {
		return fmt.Errorf("read the settings of the server: %w", err)
	}
	if !decodes && !f.framework.workQueue { // that must not be polled, and has a warning of its own
		f.say("warning", "wal_level is not logical, so `walferry init` will fail: set it and restart Postgres, or use --source poll")
	}
	switch {
	case f.stateless():
	case freeSlots < 2:
		f.noRetention = true
		f.say("note", "no WAL is kept for replays, because max_replication_slots leaves no room for a second slot")
	case 0 <= walLimit && walLimit < leastWALLimit:
		f.noRetention = true
		f.say("note", "no WAL is kept for replays, because max_slot_wal_keep_size is only %s. To keep some, set retain.max_bytes to half of that",
			humanize.IBytes(uint64(walLimit)))
	}
	return nil
}
