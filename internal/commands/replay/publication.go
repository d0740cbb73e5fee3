package replay

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// laterChangesSQL describes what has happened to publication $1 and its tables $3 since transaction $2. A table that was created in the
// transaction that added it has no earlier rows.
const laterChangesSQL = `/* walferry:later-changes */
	select 'the publication was created or altered' from pg_catalog.pg_publication
	where pubname = $1 and age(xmin) between 1 and age($2::text::xid8::xid)
	union all
	select format('table %I.%I was added to the publication', nspname, relname)
	from pg_catalog.pg_publication p
	join pg_catalog.pg_publication_rel r on prpubid = p.oid
	join pg_catalog.pg_class c on c.oid = prrelid
	join pg_catalog.pg_namespace n on n.oid = relnamespace
	join pg_catalog.pg_type t on t.oid = reltype
	where pubname = $1 and nspname || '.' || relname = any($3) and age(r.xmin) between 1 and age($2::text::xid8::xid)
		and r.xmin <> t.xmin and r.xmin <> p.xmin`

// warnOfLaterChanges calls warn if the WAL after from may not yield all rows. Postgres decodes each change with the publication of its
// time, so it leaves out a row that was not published then, even if a repair has delivered it since.
func (p *positions) warnOfLaterChanges(ctx context.Context, conn *pgx.Conn, publication string, from event.LSN, warn func(string)) error {
	xid := p.nextXIDAt(from)
	if xid == 0 {
		return nil
	}
	tables := slices.Collect(maps.Keys(p.current.Membership))
	rows, _ := conn.Query(ctx, laterChangesSQL, publication, strconv.FormatUint(xid, 10), tables) // CollectRows returns the error
	changes, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return fmt.Errorf("look for changes of the publication: %w", err)
	}
	if len(changes) > 0 {
		warn(fmt.Sprintf("the replay may lack rows from before %s (hint: %s)", finding.Some(changes), fromTable))
	}
	return nil
}

// warnOfRepair calls warn if a command has published missing rows after from. It cannot know whether the WAL has them.
func (p *positions) warnOfRepair(timelines replication.Timelines, from event.LSN, warn func(string)) {
	repaired, ok := state.RepairedIn(p.values, p.key)
	if !ok || repaired.SystemID != p.current.SystemID {
		return
	}
	if _, end, shared := timelines.Bounds(repaired.Timeline); shared { // a promotion may have discarded the WAL after end
		repaired.LSN = min(repaired.LSN, end)
	}
	if !replication.Reached(from, repaired.LSN) {
		warn(fmt.Sprintf("the replay may lack rows that a repair or a backfill has published, most recently at %s (hint: %s)", repaired.LSN, fromTable))
	}
}

// nextXIDAt returns the xmax of the snapshot of the last checkpoint up to lsn. If all checkpoints are later, it uses the
// earliest. It returns 0 if none has a snapshot.
func (p *positions) nextXIDAt(lsn event.LSN) (xid uint64) {
	known := p.checkpoints()
	slices.SortFunc(known, func(a, b checkpoint.Checkpoint) int { return cmp.Compare(a.Pos, b.Pos) })
	for _, c := range known {
		_, xmax, ok := table.SnapshotLimits(c.Snapshot)
		if !ok || c.SystemID != p.current.SystemID {
			continue
		}
		if xid == 0 || c.Pos <= lsn {
			xid = xmax
		}
	}
	return xid
}
