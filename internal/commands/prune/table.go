package prune

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/cascades"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/table"
)

// nextXID is an SQL expression for the first transaction ID that the statement does not see.
const nextXID = `(select ` + table.SnapshotXmax + `)`

// pruner prunes one outbox table, with all of its partitions.
type pruner struct {
	conn       *pgx.Conn
	connect    table.Connect
	judge      *judge
	guard      cascades.Guard
	outbox     config.Outbox
	match      table.Match
	dryRun     bool
	background bool
	rests      *wait.Rests
	checked    func(rows int64)

	// name is the quoted name of the table, with its schema.
	name string

	// ageType is that of outbox.time_column, or "".
	ageType database.AgeType

	// cutoff is the age, read as UTC, before which a row is old: that of the pass, or an earlier one for local times or
	// after postpone. The comparison with the totals reaches up to it. age has the SQL conditions that compare a row with it.
	cutoff time.Time
	age    database.Age

	// present is the database.Age.Limit of the beginning of the pass.
	present string

	// A partition has expired if its range ends before the time expired. overdue is earlier by pass.partitionWait.
	expired, overdue time.Time

	// patience is the result of patienceOfWriters.
	patience time.Duration

	// allDelivered is the result of pass.allDelivered.
	allDelivered bool

	// failure is the error of pass.findOld. The table is then not pruned.
	failure error

	// belowHorizon is an SQL condition that selects the rows of the transactions below pass.horizon.
	belowHorizon string

	// audit is the comparison of the table with its totals. It is nil if there are no totals.
	audit *audit.Result

	// others has the other readers of the table. It is zero in Release, which asks only what this database needs.
	others sharing

	// The remaining fields collect the result. No deletion depends on them.
	staying

	// moreUndated says that a search for undated rows has ended at its limit.
	moreUndated bool

	// deleted counts the rows that were deleted, apart from the rows of truncated partitions.
	deleted int64

	// dropped counts the partitions that were dropped, and busy the partitions that other sessions have kept from a drop.
	dropped, busy int

	// truncated counts the partitions that were truncated, and that other objects keep from a drop.
	truncated int64

	// needed has the expired partitions on which other objects depend.
	needed []neededPartitions

	// failedPartitions names the partitions that have had an error.
	failedPartitions []string

	// wasIgnored names the topics of the old rows that an earlier entry of ignore.topics may have left out.
	wasIgnored ignored.Events

	// blockers are the other readers that have not released an old row.
	blockers []readers.Entry
}

// belowSQL returns the condition that a row was written by a transaction below a recent one.
//
// xmin has no epoch, so its distance from the next ID is known only modulo 2^32. A row may look younger than it is, but
// never older. age is much cheaper than the cast to text, but is negative for a row that is older than 2^31.
func belowSQL(xid uint64) string {
	byAge := fmt.Sprintf(`age(xmin) > (select a from age('%d'::xid) a where a >= 0)`, uint32(xid))
	byDistance := fmt.Sprintf(`((%s - xmin::text::bigint) & 4294967295) > %[1]s - %d`, nextXID, xid)
	return "((" + byAge + ") is true or " + byDistance + ")"
}

func (t *pruner) setCutoff(cutoff time.Time) {
	t.cutoff = cutoff
	t.age = database.AgeOf(t.outbox, cutoff)
}

// skipped reports whether the table is a match that is not worth an error: it is dropped, or a running bridge finds it
// incomplete and empty, as during the migrations of a new tenant.
func (t *pruner) skipped(ctx context.Context) bool {
	if t.background && t.match.Incomplete != nil {
		return t.match.Empty(ctx, t.conn)
	}
	return t.match.Dropped(ctx, t.conn)
}

func (t *pruner) prune(ctx context.Context) error {
	if err := cmp.Or(t.match.Incomplete, t.failure, t.audit.Failure()); err != nil {
		return err
	}
	leaves, err := t.leaves(ctx)
	if err != nil {
		return err
	}
	hasUUIDs := t.outbox.TimeColumn == "" && len(leaves) > 0 && leaves[0].SortsByAge
	if hasUUIDs {
		t.age = database.AgeOfUUID(t.outbox, t.cutoff)
	}
	if err := t.pruneLeaves(ctx, leaves); err != nil {
		return err
	}
	if t.undated > 0 {
		atLeast := ""
		if t.moreUndated {
			atLeast = "at least "
		}
		return hint.Errorf("set outbox.time_column to a column that has the time of each row",
			"%s%d row{|s} of table %s {was|were} kept, because column %q does not tell {its|their} age: it is NULL, or no UUIDv7",
			atLeast, t.undated, t.name, t.age.Column)
	}
	return nil
}
