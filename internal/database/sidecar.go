package database

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state/sidecar"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// ReadSidecar returns the checkpoint in db.Sidecar. It returns nil if there is none, or if that
// says nothing about the database of conn: a database that was created again has a new publication.
func (db DB) ReadSidecar(ctx context.Context, conn *pgx.Conn) (*checkpoint.Checkpoint, error) {
	if db.Sidecar == "" || db.Sidecar.CheckWritable() != nil { // no bridge has kept it up to date
		return nil, nil
	}
	c, err := db.Sidecar.Read()
	if err != nil {
		return nil, hint.Errorf("let walferry's user read it. If it is damaged, and the slot was neither dropped nor advanced, delete it",
			"the checkpoint %s cannot be read: %v", db.Sidecar, err)
	}
	if c == nil {
		return nil, nil
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil || server.SystemID != c.SystemID {
		return nil, err
	}
	publication, _, err := replication.InspectPublication(ctx, conn, db.Database.Publication, nil)
	if errors.Is(err, replication.ErrNoPublication) {
		return nil, nil
	}
	if err != nil || !c.Membership.SamePublication(publication.Membership) {
		return nil, err
	}
	return c, nil
}

// CheckSidecar fails with a *replication.GapError if the slot does not continue the checkpoint in
// db.Sidecar. slot is nil if it does not exist. Read it first, because a bridge writes first.
func (db DB) CheckSidecar(ctx context.Context, conn *pgx.Conn, slot *replication.Slot) error {
	if slot != nil && slot.Active { // its reader may have a disk of its own
		return nil
	}
	c, err := db.ReadSidecar(ctx, conn)
	if err != nil {
		return err
	}
	return db.CompareSidecar(c, slot)
}

// CompareSidecar is CheckSidecar for a result of ReadSidecar.
func (db DB) CompareSidecar(c *checkpoint.Checkpoint, slot *replication.Slot) error {
	if c == nil || slot != nil && slot.ConfirmedFlush <= c.Pos {
		return nil
	}
	gap := &replication.GapError{Slot: db.Database.Slot, From: c.Pos}
	if slot == nil {
		gap.Reason = fmt.Sprintf("%s has a checkpoint, but the slot does not exist any more", db.Sidecar)
		return &sidecarGap{gap, "if the slot had another name, go back to that. " +
			"`walferry repair` publishes what the outbox tables still hold, and creates a new slot. To give up those events: `walferry init --accept-gap`"}
	}
	gap.To = slot.ConfirmedFlush
	gap.Reason = fmt.Sprintf("it is ahead of the checkpoint in %s; it was recreated, or somebody has advanced it", db.Sidecar)
	return &sidecarGap{gap, "`walferry repair` publishes what the outbox tables still hold. To give up those events: `walferry run --accept-gap`. " +
		"If walferry 0.10.0 or an instance with another disk has read the slot last, nothing is missing: delete " + string(db.Sidecar)}
}

// sidecarGap is a gap with advice that works without a store.
type sidecarGap struct {
	*replication.GapError
	advice string
}

func (e *sidecarGap) Unwrap() error { return e.GapError }

// Class implements source.Classified.
func (e *sidecarGap) Class() (sink.Class, string) { return source.Gap, e.advice }

// SidecarStore returns a store that writes its checkpoints to db.Sidecar. It begins with c, which
// may be nil.
func (db DB) SidecarStore(c *checkpoint.Checkpoint) *sidecar.Store {
	var value []byte
	if c != nil {
		value, _ = json.Marshal(c) // it was parsed from JSON
	}
	return sidecar.NewStore(db.Sidecar, db.CheckpointKey(), value, func(err error) {
		db.Log.Warn().Err(err).Str("hint", "let walferry write to that directory, or set `state: {store: postgres}`").
			Msg("no checkpoint can be kept beside sink.file, so a slot that is advanced or created again would go unnoticed")
	})
}

// WithSidecarStore returns db with a store, for a command that recovers its slot. It returns db
// itself if that has no Sidecar.
func (db DB) WithSidecarStore(ctx context.Context) (DB, error) {
	if db.Sidecar == "" {
		return db, nil
	}
	var c *checkpoint.Checkpoint
	err := db.PG.With(ctx, func(conn *pgx.Conn) (err error) {
		c, err = db.ReadSidecar(ctx, conn)
		return err
	})
	db.CommandStore = db.SidecarStore(c)
	db.Store = db.CommandStore
	db.Sidecar = ""
	return db, err
}
