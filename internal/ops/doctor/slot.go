package doctor

import (
	"context"
	"errors"
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// checkPublication checks the publication and how each table is published.
func (p *postgres) checkPublication(ctx context.Context) error {
	name := p.wiring.Database.Publication
	const why = "only what is published becomes an event"
	if err := p.wiring.ResolveAll(ctx, p.conn); err != nil {
		return err
	}
	_, tables := p.wiring.Tables()
	publication, problems, err := replication.InspectPublication(ctx, p.conn, name, tables)
	if err != nil {
		p.fail("publication", why, err)
		return nil
	}
	p.publication = publication
	stored, err := replication.InspectStorage(ctx, p.conn, tables)
	if err != nil {
		return err
	}
	problems = append(problems, stored...)
	for _, problem := range problems {
		p.fail("publication", why, problem)
	}
	if len(problems) == 0 && (len(tables) > 0 || len(p.wiring.Database.Patterns) == 0) {
		p.ok("publication", "%s has all %d outbox tables", name, len(tables))
	}
	return nil
}

// checkTables reports outbox tables that walferry's role has no privilege to read, and those that a subscription writes to.
func (p *postgres) checkTables(ctx context.Context) error {
	var schemas, names []string
	_, tables := p.wiring.Tables()
	for _, t := range tables {
		schemas, names = append(schemas, t.Schema), append(names, t.Name)
	}
	var closed, unreadable, subscribed string
	err := p.conn.QueryRow(ctx, `select coalesce(string_agg(distinct quote_ident(schema), ', ') filter (where not has_schema_privilege(s.oid, 'USAGE')), ''),
		coalesce(string_agg(t, ', ') filter (where not has_table_privilege(c.oid, 'SELECT')), ''),
		coalesce(string_agg(t, ', ') filter (where exists(select from pg_catalog.pg_subscription_rel where srrelid = c.oid)), '')
		from unnest($1::name[], $2::name[]) as w(schema, name) join pg_catalog.pg_namespace s on nspname = schema
		join pg_catalog.pg_class c on relnamespace = s.oid and relname = name, format('%I.%I', schema, name) t`, schemas, names).Scan(&closed, &unreadable, &subscribed)
	if err != nil {
		return fmt.Errorf("read the rights on the outbox tables: %w", err)
	}
	role := replication.QuoteIdentifier(p.settings.role)
	if closed != "" {
		p.grant = append(p.grant, fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s;", closed, role))
	}
	if unreadable != "" {
		p.grant = append(p.grant, fmt.Sprintf("GRANT SELECT ON %s TO %s;", unreadable, role))
	}
	if len(p.grant) > 0 {
		p.add(Note, "right to read", fmt.Sprintf("role %s cannot read all outbox tables", p.settings.role),
			"`walferry run` does not read them; recover, reconcile, init --backfill and replay --from-table do. prune needs DELETE as well", p.grant...)
	}
	if subscribed != "" && !p.wiring.Database.SkipReplicated {
		p.add(Note, "subscription", "a subscription writes to "+subscribed, "its rows are events here too; skip_replicated: true leaves them out")
	}
	return nil
}

// checkStore lets the store of the checkpoints check itself.
func (p *postgres) checkStore(ctx context.Context) error {
	if store := p.wiring.Store; store != nil {
		p.store = store.Check(ctx, p.server.SystemID, p.broker)
		p.readable = p.store.Unreadable == ""
		p.take(p.store.List)
	}
	return nil
}

// checkSlot checks the replication slot and its checkpoint. A running bridge advances both, so the slot is read first: a slot is
// never ahead of a checkpoint that is read later.
func (p *postgres) checkSlot(ctx context.Context) error {
	name := p.wiring.Database.Slot
	const why = "Postgres keeps the events in WAL for the slot until the broker has them"
	slot, err := replication.ReadSlot(ctx, p.conn, name)
	missing := err
	if err == nil {
		err = slot.Check(p.server.Database)
	}
	if err != nil && !errors.Is(err, replication.ErrNoSlot) {
		p.failToRecover("slot", why, err)
		return nil
	}
	var c *checkpoint.Checkpoint
	if p.readable {
		if c, err = p.wiring.ReadCheckpoint(ctx); err != nil {
			p.fail("checkpoint", "without it events may be skipped or repeated", err)
			return nil
		}
	}
	switch {
	case missing != nil && c != nil:
		err := c.OfCluster(name, p.server.SystemID)
		if err == nil {
			err = &replication.GapError{Slot: name, From: c.Pos, Reason: "there is a checkpoint, but the slot does not exist any more"}
		}
		p.failToRecover("slot", why, err)
		return nil
	case missing != nil:
		p.fail("slot", why, missing)
		return nil
	}
	p.checkProgress(ctx, slot)
	if p.readable {
		return p.checkCheckpoint(ctx, slot, c)
	}
	if p.store.Unreadable != "" {
		p.add(Note, "checkpoint", "not checked: it is in "+p.store.Unreadable+", which cannot be read", "a gap would not be noticed here")
	}
	return nil
}

// failToRecover reports a failed check that `walferry recover` may fix. That command reads the outbox tables, so the suggested fix begins
// with any missing GRANT statements.
func (p *postgres) failToRecover(name, why string, err error) {
	p.fail(name, why, err)
	last := &p.checks[len(p.checks)-1]
	last.Cure = append(steps(p.grant), last.Cure...)
}

// judgeSlot reports how much WAL a healthy slot retains, and the Postgres settings that could invalidate the slot later.
func (p *postgres) judgeSlot(slot *replication.Slot, stalled bool) {
	lag := slot.RestartLag()
	keeps := fmt.Sprintf("slot %s keeps %s of WAL", slot.Name, humanize.IBytes(uint64(lag)))
	switch {
	case lag > p.settings.maxWAL && !slot.Active:
		p.add(Warning, "slot", keeps+", and no walferry reads it", "the WAL grows until the disk is full", "walferry run")
	case lag > p.settings.maxWAL:
		p.add(Warning, "slot", keeps, "the WAL grows until the disk is full", "find out what walferry waits for:", "walferry status")
	case stalled: // reportProgress says more
	case !slot.Active:
		p.add(Note, "slot", keeps+"; no walferry reads it now", "it is unknown whether events wait")
	default:
		p.ok("slot", "%s; read by %s", keeps, slot.Holder)
	}
	const lost = "once the slot needs more, it is lost, and so are events whose rows are deleted"
	switch limit := humanize.IBytes(uint64(max(slot.KeepLimit, 0))); {
	case slot.KeepLimit < 0:
	case 2*lag > slot.KeepLimit:
		p.add(Warning, "max_slot_wal_keep_size", "is "+limit+", and "+keeps, lost,
			fmt.Sprintf("ALTER SYSTEM SET max_slot_wal_keep_size = '%dMB'; -- watch the disk", 4*lag>>20), reload)
	default:
		p.add(Note, "max_slot_wal_keep_size", "is "+limit, lost)
	}
	if slot.IdleLimit > 0 {
		p.add(Note, "idle_replication_slot_timeout", "is "+slot.IdleLimit.String(),
			"a running walferry keeps its slots in use, also during a pause. If it is stopped for longer, the slot is lost, and so are events whose rows are deleted")
	}
}

// checkCheckpoint checks that checkpoint c matches the slot and the Postgres server, as a bridge does at startup. c is nil if no checkpoint exists.
func (p *postgres) checkCheckpoint(ctx context.Context, slot *replication.Slot, c *checkpoint.Checkpoint) error {
	const name, why = "checkpoint", "it says up to where the broker has the events"
	if c == nil {
		read, err := slot.WasRead(ctx, p.conn)
		p.fail(name, why, p.wiring.NoCheckpoint())
		if err == nil && !read {
			p.recure("walferry init")
		}
		return err
	}
	if err := c.OfCluster(slot.Name, p.server.SystemID); err != nil {
		p.fail(name, why, err)
		return nil
	}
	if p.timelines == nil || p.publication == nil {
		return nil // an earlier check has reported on the replication connection or the publication
	}
	now, err := replication.ReadSlot(ctx, p.conn, slot.Name) // read the slot again to get the current end of WAL
	if err != nil {
		return err
	}
	if o, err := p.wiring.Recall(ctx); err == nil { // checkSources reports the error
		o.Memory().Align(c, p.publication)
	}
	server := checkpoint.ServerState{
		Slot: slot.Name, SystemID: p.server.SystemID, Timelines: p.timelines,
		Start: slot.ConfirmedFlush, WALEnd: now.SnapshotLSN, Membership: p.publication.Membership,
	}
	if _, err = c.Resume(server); err == nil && !slot.Active && !now.Active { // a running bridge has looked for a restore, and has moved past c
		_, err = state.Resume(p.wiring.Store, c, server)
	}
	if err != nil {
		p.failToRecover(name, why, err)
		return nil
	}
	p.ok(name, "agrees with the slot")
	return p.checkDelivery(ctx, slot.Active, "bridge")
}

// checkRetention checks the slot that keeps WAL for replays.
func (p *postgres) checkRetention(ctx context.Context) error {
	name, wanted := p.wiring.Database.RetentionName(), p.wiring.Database.RetentionSlot() != ""
	slot, err := replication.ReadSlot(ctx, p.conn, name)
	missing := errors.Is(err, replication.ErrNoSlot)
	if err == nil {
		err = slot.Check(p.server.Database)
	}
	_, lost := errors.AsType[*replication.SlotLostError](err)
	switch {
	case wanted && (missing || lost):
		p.add(Warning, "retention slot", fmt.Sprintf("slot %s does not exist, or is lost", name), "`walferry replay` needs the WAL that it keeps", "walferry init")
	case wanted && err != nil:
		return err
	case err != nil || !wanted && slot.Active: // there is no usable retention slot, or another process is using it
	case !wanted:
		p.add(Warning, "retention slot", fmt.Sprintf("retain is off, and slot %s keeps %s of WAL", name, humanize.IBytes(uint64(slot.RestartLag()))), "nobody reads the slot, and its WAL fills the disk",
			fmt.Sprintf("SELECT pg_drop_replication_slot(%s); -- its events are published", replication.QuoteLiteral(name)))
	default:
		if err := bridge.RetentionRisk(slot, p.wiring.Database.Retain, bridge.RetainEvery); err != nil {
			p.add(Warning, "retention slot", err.Error(), "`walferry replay` needs the WAL that it keeps")
			return nil
		}
		cost := ""
		if limits := p.wiring.Database.Retain; limits.MaxBytes > 0 {
			cost = ", and may need " + config.RetainCost(limits)
		}
		p.ok("retention slot", "%s keeps %s of WAL for replays%s", name, humanize.IBytes(uint64(slot.RestartLag())), cost)
	}
	return nil
}
