package resend

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/compaction"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Sender publishes rows that the bridge may not have sent. It leaves out what its Evidence withholds, and makes dead
// letters as the bridge would.
type Sender struct {
	DB database.DB

	// Server is the server that the rows were read from. Dead letters need it.
	Server replication.Server

	// SlotStart is the start of the new slot whose snapshot has the rows. It is 0 for any other snapshot.
	SlotStart event.LSN

	// Evidence says which rows are withheld, and which keys are parked. It must not be nil.
	Evidence *delivery.Evidence

	// LastValues withholds a row that would give a key of a compacted topic an older value.
	LastValues *compaction.LastValues

	// Sink configures the sink, which must note the topics that it uses: see delivery.Noting. A call of fail ends Send.
	Sink func(fail func(error)) broker.Config

	// Late says that the rows may be older than events that the bridge has passed.
	Late bool

	// Doubted says that some rows were not sent although the Evidence takes them for delivered.
	Doubted bool

	// Timeout is how long the broker may acknowledge no row. 0 means no limit.
	Timeout time.Duration
}

// Sent is what has become of the rows that a Sender was given.
type Sent struct {
	publish.Counts
	Unordered bool // see publish.Command
}

// Send opens the sink, and calls read, which gives it rows. It returns when they are all acknowledged.
func (s Sender) Send(ctx context.Context, read func(context.Context, *publish.Command) error) (Sent, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	out, err := publish.Start(ctx, publish.Options{
		DB:       s.DB,
		Rules:    publish.Rules{Parked: s.Evidence.Keys, LastValues: s.LastValues},
		Server:   s.Server,
		Late:     s.Late,
		Evidence: s.Evidence,
		Doubted:  s.Doubted,
		Open:     publish.To(s.DB.Broker, s.Sink(fail)),
		Fail:     fail,
		Timeout:  s.Timeout,

		BeforeFirst: s.noteRepair,
	})
	if err != nil {
		return Sent{}, err
	}
	defer out.Close()
	if err = read(ctx, out); err == nil {
		err = out.Finish(ctx)
	}
	if err != nil {
		return Sent{}, cmp.Or(context.Cause(ctx), err)
	}
	return Sent{Counts: out.Counts, Unordered: out.Unordered}, nil
}

// noteRepair stores a state.Repaired. It precedes the first row, because the command may be killed. Only a warning
// depends on the value, so the rows are published even if it cannot be stored.
func (s Sender) noteRepair(ctx context.Context) {
	if s.DB.Store == nil || s.DB.ReadsTables { // a slot that replaces polling begins after these rows
		return
	}
	if err := s.storeRepaired(ctx); err != nil && ctx.Err() == nil {
		s.DB.Log.Warn().Err(err).Msg("the LSN of this repair was not stored, so a replay from the WAL will not warn that it may lack these rows")
	}
}

func (s Sender) storeRepaired(ctx context.Context) error {
	repaired := state.Repaired{SystemID: s.Server.SystemID, Timeline: s.Server.Timeline, LSN: s.SlotStart}
	if repaired.LSN == 0 {
		err := s.DB.PG.With(ctx, func(conn *pgx.Conn) error {
			return conn.QueryRow(ctx, `/* walferry:repaired */ select pg_current_wal_insert_lsn()`).Scan(&repaired.LSN)
		})
		if err != nil {
			return err
		}
	}
	value, err := json.Marshal(repaired)
	if err != nil {
		return err
	}
	return state.Put(ctx, s.DB.Store, state.RepairedKey.Of(s.DB.CheckpointKey()), value)
}
