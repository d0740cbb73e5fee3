package bridge

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/impl/wiring"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/replication"
)

// Headers of records that do not come from the running bridge.
//
// Deprecated: Use [event.HeaderSource], [event.SourceTable] and [event.HeaderReplay].
const (
	SourceHeader = event.HeaderSource
	SourceTable  = event.SourceTable
	ReplayHeader = event.HeaderReplay
)

// NoCheckpointError reports a slot without a checkpoint.
//
// Deprecated: Use the class and the hint of [Error].
type NoCheckpointError = database.NoCheckpointError

// DeadLetterError is a refusal with advice.
//
// Deprecated: Use [Explain].
type DeadLetterError = hint.Error

// OutboxTable converts the configuration of a table to the form that the decoder uses.
//
// Deprecated: Use Options.Table.
func OutboxTable(o config.Outbox) decode.Table { return wiring.Options{}.Table(o) }

// Published returns the columns of t that the publication must include.
//
// Deprecated: Use Options.Tables.
func Published(t decode.Table) replication.Table { return database.Published(t) }

// ReadCheckpoint returns the checkpoint of the database, or nil if there is none.
//
// Deprecated: Use Options.ReadCheckpoint.
func ReadCheckpoint(ctx context.Context, o Options) (*checkpoint.Checkpoint, error) {
	return o.ReadCheckpoint(ctx)
}

// Lock keeps recoveries and repairs of the slot away for as long as conn is open.
//
// Deprecated: The commands that need the lock take it themselves.
func Lock(ctx context.Context, conn *pgx.Conn, slot string) error { return ops.Lock(ctx, conn, slot) }
