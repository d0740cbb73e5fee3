package recovery

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// primary is the connection of a recovery to Postgres.
type primary struct {
	// conn holds the advisory lock that excludes other recoveries and repairs
	// of the slot.
	conn *pgx.Conn

	// config has the settings of conn, for further connections.
	config pg.Target

	// server identifies the server that conn has reached.
	server replication.Server
}

// inspector reads what Postgres has before a recovery changes anything.
type inspector struct{ *request }

// connect connects to Postgres and takes the advisory lock.
func (i inspector) connect(ctx context.Context) (*primary, error) {
	cfg, err := i.DB.PG.Target(ctx)
	if err != nil {
		return nil, err
	}
	conn, err := cfg.Connect(ctx, pg.Session)
	if err != nil {
		return nil, err
	}
	pg := &primary{conn: conn, config: cfg}
	if pg.server, err = replication.ReadServer(ctx, conn); err == nil {
		err = commands.Lock(ctx, conn, i.DB.Database.Slot)
	}
	if err != nil {
		pg.close(ctx)
		return nil, err
	}
	return pg, nil
}

func (pg *primary) close(ctx context.Context) {
	_ = pg.conn.Close(context.WithoutCancel(ctx)) // the connection has no open transaction
}

// deployment is what Postgres and the store have before the recovery changes anything.
type deployment struct {
	pg *primary

	// slot is nil if the replication slot does not exist, or if Preview cannot
	// read it for lack of a publication.
	slot *replication.Slot

	// lost says why Postgres has invalidated the slot. It is nil if the slot is
	// intact, or does not exist.
	lost *replication.SlotLostError

	// publication is never nil. It is empty if Preview has found the
	// publication missing or incomplete.
	publication *replication.Publication

	// checkpoint is nil if the stored values have none.
	checkpoint *checkpoint.Checkpoint
	values     state.Values

	// state is what checkpoints are compared with. Its Start is the confirmed
	// LSN of slot, or 0 if slot is nil.
	state checkpoint.ServerState

	// creator is the replication connection that makes the new slot. The caller
	// of inspect must close it.
	creator *replication.SlotCreator
}

func (d *deployment) slotIsIntact() bool { return d.slot != nil && d.lost == nil }

// inspect reads the state of the slot, the publication and the server.
func (i inspector) inspect(ctx context.Context, pg *primary) (*deployment, error) {
	look, err := i.lookAtSlot(ctx, pg) // first, because the slot may belong to another database
	if err != nil {
		return nil, err
	}
	publication, err := i.readPublication(ctx, pg.conn)
	if err != nil {
		return nil, err
	}
	return i.inspectServer(ctx, pg, look, publication)
}

// lookAtSlot fails if the slot is in use, or cannot be recovered.
func (i inspector) lookAtSlot(ctx context.Context, pg *primary) (*wal.Look, error) {
	look, err := wal.TakeLook(ctx, pg.conn, pg.server, i.DB.Database.Slot)
	if err != nil {
		return nil, err
	}
	if err := look.Unsuitable(); err != nil { // stopping the reader of such a slot would not help
		return nil, err
	}
	if look.WasActive {
		return nil, &hint.Error{
			Reason: fmt.Sprintf("slot %q is in use by %s", i.DB.Database.Slot, look.Slot.Holder),
			Hint:   "stop that process, and whatever restarts it",
			Err:    errSlotInUse,
		}
	}
	return look, nil
}

// readPublication resolves the table patterns, and fails unless the publication
// has all outbox tables.
func (i inspector) readPublication(ctx context.Context, conn *pgx.Conn) (*replication.Publication, error) {
	resolved, err := i.DB.Resolve(ctx, conn)
	if err != nil {
		return nil, err
	}
	if err := resolved.CheckFit(ctx, conn); err != nil {
		return nil, err
	}
	_, published := i.DB.Tables()
	publication, err := i.DB.CheckPublication(ctx, conn, published)
	if err != nil {
		return nil, i.explainMissing(err)
	}
	return publication, nil
}

// explainMissing names the command that does what `walferry init` does, and
// then recovers.
func (i inspector) explainMissing(err error) error {
	if i.backfill || !wal.IsMissing(err) {
		return err
	}
	gone := &flow.Halt{Reason: err.Error(), Damage: flow.Gone, NeedsMigration: errors.Is(err, replication.ErrNoTable)}
	return &hint.Error{Reason: gone.Reason, Hint: flow.JudgeHalt(database.DeploymentOf(i.DB), gone).Cure, Err: err}
}

// inspectServer opens the replication connection, which has the timelines, and
// completes the look.
func (i inspector) inspectServer(ctx context.Context, pg *primary, look *wal.Look, publication *replication.Publication) (*deployment, error) {
	creator, err := replication.NewSlotCreator(ctx, pg.config, pg.server)
	if err != nil {
		return nil, err
	}
	creator.WithoutFailover = i.DB.Database.SlotWithoutFailover
	d := &deployment{pg: pg, slot: look.Slot, lost: look.Lost(), publication: publication, creator: creator}
	if err = look.ReadCheckpoint(ctx, i.DB); err == nil {
		d.state, err = look.ReadEnd(ctx, creator.Timelines, publication)
	}
	if err != nil {
		creator.Close(ctx)
		return nil, err
	}
	d.checkpoint = look.Checkpoint
	d.values = look.Values
	return d, nil
}

// CheckFreeSlots fails unless the server has room for a temporary slot and for
// its permanent copy, which takes the place of a lost slot of that name.
func CheckFreeSlots(ctx context.Context, conn *pgx.Conn, slot string) error {
	var free, needed int
	err := conn.QueryRow(ctx, `/* walferry:free */ select current_setting('max_replication_slots')::int - count(*) as free,
		2 - count(*) filter (where slot_name = $1) as needed from pg_catalog.pg_replication_slots`, slot).Scan(&free, &needed)
	if err != nil {
		return fmt.Errorf("count the free replication slots: %w", err)
	}
	if free < needed {
		return fmt.Errorf("%w: creating slot %q from a temporary slot needs %d, and the server has %d", hint.ErrTooFewSlots, slot, needed, free)
	}
	return nil
}

// inspectDamaged is inspect. If the publication is missing or incomplete, it
// continues with the tables that exist, and without the slot.
func (i inspector) inspectDamaged(ctx context.Context, pg *primary) (*deployment, error) {
	look, err := i.lookAtSlot(ctx, pg)
	if err != nil {
		return nil, err
	}
	publication, err := i.readPublication(ctx, pg.conn)
	if wal.IsMissing(err) {
		publication = &replication.Publication{}
		look.Slot = nil
		err = i.resolveExisting(ctx, pg.conn)
	}
	if err != nil {
		return nil, err
	}
	return i.inspectServer(ctx, pg, look, publication)
}

// resolveExisting resolves the table patterns, and removes the tables that do
// not exist from i.Database.Outbox.
func (i inspector) resolveExisting(ctx context.Context, conn *pgx.Conn) error {
	if _, err := i.DB.ResolveAll(ctx, conn); err != nil {
		return err
	}
	var present []config.Outbox
	for _, t := range i.DB.Database.Outbox {
		name := database.Published(i.DB.Table(t)).String()
		var exists bool
		err := conn.QueryRow(ctx, `/* walferry:exists */ select to_regclass($1) is not null`, name).Scan(&exists)
		if err != nil {
			return fmt.Errorf("look up table %s: %w", name, err)
		}
		if exists {
			present = append(present, t)
		}
	}
	i.DB.Database.Outbox = present
	return nil
}
