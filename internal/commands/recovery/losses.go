package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

const consumersAhead = "consumers may have events that the database has lost"

// IfRestored is the warning for a database that may have been restored, if nothing tells to which time.
const IfRestored = "warning: if the database was restored to an earlier time, " + consumersAhead

// Losses describes the events of a gap that have no row, so that no repair can publish them.
type Losses struct {
	// restored warns that the database may have lost published transactions, or is "".
	restored string

	// retained is the part of the gap that can be replayed from the retention slot. It is zero if there is none.
	retained checkpoint.Range

	// whole says that retained is known to have all events of the gap.
	whole bool

	// setBack says that the bridge has continued before the gap's checkpoint, so that no WAL is known to be skipped.
	setBack bool

	// neverHadPrefix says that logical messages were no events before the gap, not even by an earlier default.
	neverHadPrefix bool
}

// Caveats returns what the user should know before rows are published.
func (l Losses) Caveats(db config.Database) (lines []string) {
	if l.restored != "" {
		lines = append(lines, l.restored)
	}
	cannot := "cannot publish " + l.withoutRows(db)
	switch {
	case l.setBack:
		return append(lines, "if the slot was restored with the server, no event was skipped. If it was created again, the repair "+cannot)
	case l.whole:
		return append(lines, cannot+", but slot "+db.RetentionSlot()+" still has them for a replay")
	case l.retained.From != 0:
		return append(lines, cannot+", but slot "+db.RetentionSlot()+" may still have some of them for a replay")
	}
	return append(lines, cannot+", because only the WAL had them")
}

// Replay returns the advice to replay the gap, or "" if that is not possible.
func (l Losses) Replay(db config.Database) string {
	if l.retained.From == 0 {
		return ""
	}
	condition := "if your services delete rows"
	if l.hasMessages(db) {
		condition += " or write logical messages"
	}
	return fmt.Sprintf("%s: `walferry replay --from %s --until %s --in-place` sends them, and repeats the other events of that range. "+
		"Run it before retain releases that WAL", condition, l.retained.From, l.retained.To)
}

func (l Losses) hasMessages(db config.Database) bool {
	return db.Messages[0].Prefix != "" || !db.PrefixGiven && !l.neverHadPrefix
}

func (l Losses) withoutRows(db config.Database) string {
	if l.hasMessages(db) {
		return "deleted rows and logical messages"
	}
	return "deleted rows"
}

// AcceptedLosses returns the Losses of the gap that was accepted after checkpoint before. index has the past
// checkpoints, oldest first. The end of the gap is not stored, so the first later checkpoint takes its place.
func AcceptedLosses(ctx context.Context, db database.DB, conn *pgx.Conn, before, current *checkpoint.Checkpoint, index []checkpoint.Entry) (Losses, error) {
	if lsn := commands.SetBack(before, append(slices.Clone(index), *current)); lsn != 0 {
		restored := fmt.Sprintf("warning: %s: a restore has discarded the WAL from about %s to %s, which was published",
			consumersAhead, lsn, max(before.Pos, before.OpenCommit))
		return Losses{restored: restored, setBack: true}, nil
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil {
		return Losses{}, err
	}
	found := checkpoint.ServerState{Slot: db.Database.Slot, SystemID: server.SystemID, Membership: current.Membership}
	if found.Timelines, err = replication.ReadTimelines(ctx, pg.TargetOf(conn), server); err != nil {
		return Losses{}, err
	}
	if found.WALEnd, err = replication.ReadWALEnd(ctx, conn); err != nil {
		return Losses{}, err
	}
	end := current.Pos
	for _, e := range ofHistory(index, found) {
		isLater := e.Time.Sub(before.Time) >= time.Second // gaps of the same second share their saved checkpoint
		if isLater {
			end = min(end, e.Pos)
		}
	}
	return readLosses(ctx, db, conn, found, before, end)
}

// readLosses returns the Losses of the gap from checkpoint c, which may be nil, to end.
func readLosses(ctx context.Context, db database.DB, conn *pgx.Conn, server checkpoint.ServerState, c *checkpoint.Checkpoint, end event.LSN) (l Losses, _ error) {
	var start event.LSN
	if c != nil {
		start, l.restored = startOfGap(db, c, server)
	}
	retained, hasPublication, err := readRetention(ctx, db, conn)
	from := max(start, retained)
	if err != nil || retained == 0 || from >= end {
		return l, err
	}
	samePublication := start != 0 && len(server.Membership) > 0 && c.Membership.Changed(server.Membership) == ""
	if samePublication || hasPublication {
		l.retained = checkpoint.Range{From: from, To: end}
		l.whole = samePublication && retained <= start
	}
	return l, nil
}

// startOfGap returns the LSN of this server up to which c covers all events, or 0. It also returns Losses.restored.
func startOfGap(db database.DB, c *checkpoint.Checkpoint, server checkpoint.ServerState) (start event.LSN, restored string) {
	shared, err := c.CommonHistory(server)
	published := max(c.Pos, c.OpenCommit)
	switch {
	case err != nil, shared == 0:
		return 0, IfRestored
	case published > shared:
		restored = fmt.Sprintf("warning: %s: a restore or a failover has discarded the WAL from %s to %s, which was published", consumersAhead, shared, published)
	case c.Timeline != server.Timelines.Current() && wal.KeepsStateInside(db): // a restore has then set the checkpoint back too
		restored = IfRestored
	}
	return min(c.Pos, shared), restored
}

// readRetention returns the LSN from which the retention slot can be replayed, or 0. hasPublication says that the
// publication is older than all of that WAL, which cannot be decoded without it.
func readRetention(ctx context.Context, db database.DB, conn *pgx.Conn) (from event.LSN, hasPublication bool, _ error) {
	name := db.Database.RetentionSlot()
	if name == "" {
		return 0, false, nil
	}
	slot, err := replication.ReadSlot(ctx, conn, name)
	if errors.Is(err, replication.ErrNoSlot) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, err
	}
	var databaseName string
	err = conn.QueryRow(ctx, `/* walferry:retained */ select current_database()::text as name,
		exists (select from pg_catalog.pg_publication p, pg_catalog.pg_replication_slots s
			where pubname = $1 and slot_name = $2 and age(p.xmin) > age(s.catalog_xmin)) as has_publication`,
		db.Database.Publication, name).Scan(&databaseName, &hasPublication)
	if err != nil {
		return 0, false, fmt.Errorf("compare slot %q with its publication: %w", name, err)
	}
	if slot.Check(databaseName) != nil || wal.IsLost(wal.CheckWAL(ctx, conn, name)) {
		return 0, false, nil
	}
	return slot.ConfirmedFlush, hasPublication, nil
}
