package resend

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Work is what a command does with the rows.
type Work int

const (
	// Declaring reads no row, so it has no Snapshot. It uses the moment of its proof.
	Declaring Work = iota
	// Comparing reads the rows of a Snapshot.
	Comparing
	// Publishing also has the advisory lock that excludes other repairs and recoveries.
	Publishing
)

// Frame is the opening of each command that stores a settlement, by which prune deletes rows.
// Its order protects them:
//
//  1. OpenFrame takes the lock, and reads the lost topics. Then it takes the snapshot, because
//     the settlement must account for all rows that went to those topics.
//  2. The command waits for the bridge, and gets its proof.
//  3. Prove counts the expired dead letters. Only then does OpenEvidence read the letters, so
//     that one which expires in between is noticed later.
type Frame struct {
	// DB has the tables of Tables.
	DB     database.DB
	Tables *database.Resolved

	// Conn has walferry's role. It and each snapshot have reached Server.
	Conn   *pgx.Conn
	Server replication.Server

	// Snapshot has the rows. It is nil after CloseSnapshot.
	Snapshot *table.Snapshot

	// Streak is the proof by which Evidence tells the state of a row, and which the settlement extends.
	Streak   *delivery.Streak
	Evidence *delivery.Evidence

	lock           *pgx.Conn
	lostTopics     delivery.TopicChanges
	expiredLetters int64
}

// OpenFrame connects. The caller closes the Frame.
func OpenFrame(ctx context.Context, db database.DB, work Work) (_ *Frame, err error) {
	f := &Frame{DB: db}
	defer func() {
		if err != nil {
			f.Close(ctx)
		}
	}()
	if f.Conn, err = db.PG.Connect(ctx); err != nil {
		return nil, err
	}
	if f.Server, err = db.Source().ReadServer(ctx, f.Conn); err != nil {
		return nil, err
	}
	if work == Publishing {
		if f.lock, err = commands.LockApart(ctx, db); err != nil {
			return nil, err
		}
	}
	if f.lostTopics, err = delivery.LostTopics(ctx, db); err != nil {
		return nil, err
	}
	if work == Declaring {
		f.Tables, err = f.DB.Resolve(ctx, f.Conn)
	} else {
		f.Snapshot, f.Tables, err = f.openTables(ctx, &f.DB)
	}
	if err != nil {
		return nil, err
	}
	return f, nil
}

// openTables is db.OpenTables. It fails unless the snapshot has reached the server of Conn.
func (f *Frame) openTables(ctx context.Context, db *database.DB) (*table.Snapshot, *database.Resolved, error) {
	snapshot, tables, err := db.OpenTables(ctx)
	if err != nil {
		return nil, nil, err
	}
	err = snapshot.With(func(conn *pgx.Conn) error {
		reached, err := db.Source().ReadServer(ctx, conn)
		if err != nil || reached.Same(&f.Server) {
			return err
		}
		return hint.Errorf("run it again. If the DSN has several hosts, add target_session_attrs=primary, so that only the primary is used",
			"the tables were read from server %s on timeline %d, but the slot from server %s on timeline %d",
			reached.SystemID, reached.Timeline, f.Server.SystemID, f.Server.Timeline)
	})
	if err != nil {
		snapshot.Close(ctx)
		return nil, nil, err
	}
	return snapshot, tables, nil
}

// Prove sets Streak. It fails if the proof has an error.
func (f *Frame) Prove(ctx context.Context, proof source.Proof) (err error) {
	if err := proof.Err(); err != nil {
		return err
	}
	f.Streak = delivery.StreakOf(f.DB, proof)
	f.expiredLetters, err = state.Expired(ctx, f.DB.Letters)
	return err
}

// OpenEvidence calls Prove, and then sets Evidence.
func (f *Frame) OpenEvidence(ctx context.Context, proof source.Proof) (err error) {
	if err := f.Prove(ctx, proof); err != nil {
		return err
	}
	f.Evidence, err = delivery.Open(ctx, f.DB, f.Streak)
	return err
}

// NewSettlement returns a settlement of all rows that a transaction snapshot sees. Call Prove first.
func (f *Frame) NewSettlement(xids string) *delivery.Settlement {
	s := delivery.NewSettlement(f.DB, xids, f.expiredLetters)
	s.Cover(f.lostTopics)
	return s
}

// CheckLock fails if the lock may have been lost.
func (f *Frame) CheckLock(ctx context.Context) error {
	if err := f.lock.Ping(ctx); err != nil {
		return fmt.Errorf("the connection that has the lock: %w", err)
	}
	return nil
}

// CloseSnapshot closes the snapshot, so that Postgres can vacuum again.
func (f *Frame) CloseSnapshot(ctx context.Context) {
	if f.Snapshot != nil {
		f.Snapshot.Close(ctx)
		f.Snapshot = nil
	}
}

// Close releases the snapshot and the lock.
func (f *Frame) Close(ctx context.Context) {
	ctx = context.WithoutCancel(ctx)
	f.CloseSnapshot(ctx)
	if f.Evidence != nil {
		f.Evidence.Close()
	}
	for _, conn := range []*pgx.Conn{f.Conn, f.lock} {
		if conn != nil {
			pg.Disconnect(ctx, conn)
		}
	}
}
