package wal

import (
	"context"
	"errors"
	"fmt"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// Removals implements source.Source.
func (s Slot) Removals(ctx context.Context, d source.Drop) ([]source.Removal, error) {
	conn, err := d.ConnectRole(ctx)
	if err != nil {
		return nil, err
	}
	publication, createdByInit, err := s.publicationRemovals(ctx, d)
	if err != nil {
		return nil, err
	}
	// An imported file names Debezium's slot, which may have the only copy of events whose rows are deleted.
	neverAdopted := d.HasNoState && looksForeign(s.Config.Slot, createdByInit)
	slots, err := s.slotRemovals(ctx, conn, d, neverAdopted)
	return append(slots, publication...), err
}

// slotRemovals returns those of the retention slot, and of the slot unless it was never adopted.
func (s Slot) slotRemovals(ctx context.Context, conn *pgx.Conn, d source.Drop, neverAdopted bool) (removals []source.Removal, _ error) {
	for _, name := range []string{s.Config.Slot, s.db.Database.RetentionName()} {
		slot, err := replication.ReadSlot(ctx, conn, name)
		if errors.Is(err, replication.ErrNoSlot) {
			continue
		}
		if err == nil {
			err = slot.Check(d.Server.Database)
		}
		if _, lost := errors.AsType[*replication.SlotLostError](err); err != nil && !lost {
			return nil, err
		}
		if slot.Active {
			return nil, hint.Errorf("stop `walferry run` first, every instance of it", "slot %q is in use by %s", name, slot.Holder)
		}
		if name == s.Config.Slot && neverAdopted {
			d.SayLast(fmt.Sprintf("slot %s stays, because nothing shows that walferry has used it. It keeps WAL until it is read or dropped. "+
				"If no other program needs it: SELECT pg_catalog.pg_drop_replication_slot(%s);", name, pg.QuoteLiteral(name)))
			continue
		}
		lost := fmt.Sprintf("events in the last %s of WAL may not be published yet, and will never be", humanize.IBytes(uint64(slot.ConfirmedLag())))
		if slot.ConfirmedLag() == 0 {
			lost = "events that are written from now on will not be published"
		}
		if name != s.Config.Slot {
			lost = "`walferry replay` cannot publish older events again"
		}
		drop := func(ctx context.Context) error { return DropSlot(ctx, conn, name) }
		removals = append(removals, source.Removal{What: "slot " + name, Lost: lost, Do: drop, Essential: true})
	}
	return removals, nil
}

// publicationRemovals has the publication if `walferry init` created it, the connected role owns it, and no other slot may need it.
func (s Slot) publicationRemovals(ctx context.Context, d source.Drop) (_ []source.Removal, created bool, _ error) {
	name := "publication " + pg.QuoteIdentifier(s.Config.Publication)
	var owned, shared bool
	err := d.Conn.QueryRow(ctx, `/* walferry:drop */ select coalesce(split_part(obj_description(oid, 'pg_publication'), chr(10), 1) = $2, false), pg_has_role(pubowner, 'USAGE'),
		exists(select from pg_catalog.pg_replication_slots where database = current_database() and slot_name not in ($3, $4))
		from pg_catalog.pg_publication where pubname = $1`,
		s.Config.Publication, database.CreatedByInit, s.Config.Slot, s.db.Database.RetentionName()).Scan(&created, &owned, &shared)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
	case err != nil:
		return nil, false, fmt.Errorf("read %s: %w", name, err)
	case !created:
		d.Say(name + " stays: `walferry init` did not create it")
	case shared:
		d.Say(name + " stays: another slot of the database may need it")
	case !owned:
		d.Say(name + " stays: it belongs to another role. With the --admin-dsn of `walferry init` it is dropped too")
	default:
		return []source.Removal{source.DropObject(d.Conn, name, "")}, created, nil
	}
	return nil, created, nil
}

// DropSlot drops a replication slot. It fails if the slot is in use.
func DropSlot(ctx context.Context, conn *pgx.Conn, name string) error {
	_, err := conn.Exec(ctx, "SELECT pg_catalog.pg_drop_replication_slot($1)", name)
	return err
}
