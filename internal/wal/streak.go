package wal

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// coverage follows which rows of the published tables a session gets, and keeps the record of that.
type coverage struct {
	DB         *database.DB
	fail       func(error)  // ends the session
	skipsAdded bool         // see replication.Server.SkipsAddedTables
	schemas    *schemaWatch // nil unless a renamed schema would keep its name in the stream

	publication atomic.Pointer[replication.Publication] // with the tables that match patterns now
	streak      atomic.Pointer[delivery.Streak]         // nil without checkpoints
	totals      atomic.Pointer[audit.Stream]            // nil if the audit is off
	resumed     atomic.Bool                             // the stored state was read, and is up to date with the publication of the stream
	staleUntil  atomic.Uint64                           // if not 0, reconnect once all transaction IDs below it are published; see replaceStaleWalsender
}

// resumeStreak continues the record of what was streamed. If a gap was accepted, the record has one too. last is the result of lastCheckpoint.
// foreign says that it is of another copy of the server.
func (c *coverage) resumeStreak(ctx context.Context, values state.Values, last *checkpoint.Checkpoint, found checkpoint.ServerState, foreign bool) (*delivery.Streak, error) {
	streak := delivery.Resume(*c.DB, values, found)
	switch {
	case last == nil || foreign:
		streak.Forget(0)
	case hasGap(last, found):
		streak.Break()
	default:
		c.countNewTables(c.publication.Load())
	}
	c.resumeParts(ctx, streak)
	c.streak.Store(streak)
	return streak, c.followTables(ctx, true)
}

func hasGap(last *checkpoint.Checkpoint, found checkpoint.ServerState) bool {
	_, err := last.Resume(found)
	return err != nil
}

// resumeParts notes what has happened to the tables and their partitions since the last session.
func (c *coverage) resumeParts(ctx context.Context, streak *delivery.Streak) {
	if len(c.publication.Load().Names) == 0 {
		return
	}
	err := c.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		c.lookAtParts(ctx, conn, streak)
		return streak.Renewed(ctx, conn)
	})
	if err != nil {
		c.DB.Log.Debug().Err(err).Msg("changes of the outbox tables are not known")
	}
}

// watchParts notes what happens to them during the session. It asks for a new session if the walsender may ignore a partition.
func (c *coverage) watchParts(ctx context.Context, conn *pgx.Conn) {
	streak := c.streak.Load()
	if streak == nil {
		return
	}
	c.totals.Load().EndDropped()
	c.lookAtParts(ctx, conn, streak)
	if until := streak.StaleUntil(); until > c.staleUntil.Load() {
		c.staleUntil.Store(until)
	}
}

// lookAtParts warns of rows that the slot may not have sent. An error costs no safety: the next call, or a command, sees the same difference.
func (c *coverage) lookAtParts(ctx context.Context, conn *pgx.Conn, streak *delivery.Streak) {
	ctx, cancel := context.WithTimeout(ctx, WatchInterval)
	defer cancel()
	added, err := streak.Look(ctx, conn)
	if err != nil {
		c.DB.Log.Debug().Err(err).Msg("changes of the outbox tables are not known")
	}
	for _, name := range added {
		c.DB.Log.Warn().Str("table", name).Str("hint", delivery.HowToSettle).Msg("the table " + delivery.WhyAdded)
	}
}

// followTables makes the record follow the tables that are published now. fresh says that the session begins.
func (c *coverage) followTables(ctx context.Context, fresh bool) error {
	streak := c.streak.Load()
	if streak == nil {
		return nil
	}
	c.totals.Load().Follow(c.publication.Load(), nil)
	c.staleUntil.Store(streak.Distrust(c.staleUntil.Load(), fresh))
	return streak.Follow(ctx, *c.DB, c.publication.Load())
}

// doubtSince withdraws the proof of delivery for all that was committed from an LSN on, because the brokers have lost some of it.
func (c *coverage) doubtSince(ctx context.Context, lsn event.LSN) error {
	streak := c.streak.Load()
	if streak == nil {
		return nil
	}
	values, _ := c.DB.Store.Read(ctx) // without the index, all proof is withdrawn
	streak.Forget(delivery.EndedBefore(checkpoint.Index(values, c.DB.CheckpointKey()), lsn))
	return c.followTables(ctx, false)
}

var errNotResumed = errors.New("the tables that match the patterns of outbox have changed, and the checkpoint is not read yet")

// replaced implements replication.Watch.Replaced. Its error also postpones matched, which needs the stored state too.
func (c *coverage) replaced(ctx context.Context, was replication.Membership, now *replication.Publication) error {
	if !c.resumed.Load() {
		return errNotResumed
	}
	return c.DB.AcceptReplaced(ctx, was, now, c.totals.Load().BeganNew)
}

// matched takes note of tables that have begun or ceased to match a pattern. The decoder needs no notice: it matches names itself.
//
// A checkpoint may be written between any two steps. A table that the memory has is no longer new, so its totals must begin first.
func (c *coverage) matched(ctx context.Context, before, now *replication.Publication) error {
	if err := c.warnOfAdded(ctx, before.Membership, now); err != nil {
		return err
	}
	c.countNewTables(now)
	c.DB.Memory().See(now)
	c.publication.Store(now)
	if c.schemas != nil {
		c.schemas.catalogChanged(before, now)
	}
	c.DB.Log.Info().Int("tables", len(now.Matches)).Msg("the tables that match the patterns of outbox have changed")
	return c.followTables(ctx, false)
}

// countNewTables begins totals that show the rows which a new table had before it was published, or before the configuration had it.
func (c *coverage) countNewTables(p *replication.Publication) {
	for oid, name := range c.DB.Memory().NewTables(p) {
		c.totals.Load().BeginNew(oid, name)
	}
}

// warnOfAdded warns about outbox tables that were added since the last checkpoint and already have rows. These rows may never be streamed: Postgres
// omits rows written before their table joined the publication, even if they commit later.
func (c *coverage) warnOfAdded(ctx context.Context, known replication.Membership, now *replication.Publication) error {
	_, tables := c.DB.Tables()
	for _, m := range now.Matches {
		tables = append(tables, replication.Table{Schema: m.Schema, Name: m.Name})
	}
	renamed := map[string]bool{}
	for name, published := range known {
		renamed[published] = now.Membership[name] != published
	}
	added := slices.DeleteFunc(tables, func(t replication.Table) bool {
		name := t.Schema + "." + t.Name
		return now.Membership[name] == known[name] || now.Membership[name] == "" || renamed[now.Membership[name]]
	})
	if len(added) == 0 {
		return nil
	}
	return c.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		var next uint64
		err := database.SetForCatalog(ctx, conn)
		if err == nil {
			err = conn.QueryRow(ctx, `/* walferry:next */ select `+table.SnapshotXmax).Scan(&next)
		}
		if err != nil {
			return fmt.Errorf("read the next transaction ID: %w", err)
		}
		for _, t := range added {
			written, err := wasWritten(ctx, conn, t)
			if err != nil {
				return err
			}
			if !written {
				continue
			}
			if c.skipsAdded {
				c.staleUntil.Store(next)
			}
			if c.sendsAllRows(ctx, conn, t) {
				continue
			}
			c.DB.Log.Warn().Stringer("table", t).Msg("the table is new to this slot, and rows that were written to it before may not be published: " +
				"`walferry repair` publishes them as soon as the transactions that are open now have ended")
		}
		return nil
	})
}

// sendsAllRows reports whether an added table needs no warning. If an edit has added it, an earlier session may have skipped its rows.
func (c *coverage) sendsAllRows(ctx context.Context, conn *pgx.Conn, t replication.Table) bool {
	if !c.DB.Memory().Expects(t.Schema + "." + t.Name) {
		return false
	}
	followed, _ := table.FollowedPublication(ctx, conn, c.DB.Database.Publication, t) // in doubt, warn
	return followed
}

// wasWritten reports whether a table was ever written to. It needs no privilege on the table or its schema. The size shows rows of open transactions, the
// statistics show rows that were deleted.
func wasWritten(ctx context.Context, conn *pgx.Conn, t replication.Table) (written bool, err error) {
	err = conn.QueryRow(ctx, `/* walferry:written */ with recursive tree(relid) as (select c.oid from pg_catalog.pg_class c where `+table.Named("$1", "$2")+`
			union select i.inhrelid from pg_catalog.pg_inherits i join tree on i.inhparent = tree.relid)
		select sum(pg_relation_size(relid) + pg_stat_get_tuples_inserted(relid)) > 0 is true from tree`, t.Schema, t.Name).Scan(&written)
	if match.SQLState(pgerrcode.LockNotAvailable)(err) {
		return true, nil // another transaction has locked the table, so assume that it was written to
	}
	if err != nil {
		return false, fmt.Errorf("check whether table %s was written to: %w", t, err)
	}
	return written, nil
}

// errStaleWalsender forces a reconnect, because the walsender may be ignoring a newly added table. See replication.Server.SkipsAddedTables.
var errStaleWalsender = source.Restart(errors.New("this minor version of Postgres may have left out every row of the table that was added or attached, up to now: " +
	"`walferry repair` publishes them; a new session gets the later ones"))

// replaceStaleWalsender ends the session if its walsender may be ignoring a table that was added to the publication. It does so only once a written
// checkpoint covers every transaction that was open when the table was added.
func (c *coverage) replaceStaleWalsender(written *checkpoint.Checkpoint) {
	until := c.staleUntil.Load()
	if until == 0 {
		return
	}
	xmin, _, _ := strings.Cut(written.Snapshot, ":")
	if oldest, err := strconv.ParseUint(xmin, 10, 64); err == nil && oldest >= until {
		c.fail(errStaleWalsender)
	}
}

// watchSchemas returns the guard for the session's decoder. A named table needs no watch, because its OID finds it.
func (c *coverage) watchSchemas(server *replication.Server, guard decode.Guard) decode.Guard {
	if server.Version >= describesRenamedSchemas || len(c.DB.Database.Patterns) == 0 {
		return guard
	}
	c.schemas = &schemaWatch{Guard: guard, coverage: c, described: map[uint32][]replication.Table{}}
	return c.schemas
}
