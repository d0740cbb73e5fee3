package state

import (
	"context"
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/replication"
)

// Tables is a Store that consists of SQL tables.
type Tables interface {
	// SQL returns the statements that do what Prepare does. elsewhere is true if they are not for the database of the events.
	SQL() (create, grant string, elsewhere bool, err error)
	// Exist reports whether the tables were created.
	Exist(ctx context.Context) (bool, error)
	// Drop deletes the database's dead letters. If the tables then hold nothing, it drops them.
	Drop(ctx context.Context) error
}

// Shared is a Store that may also have the values of other databases.
type Shared interface {
	// List returns at least the checkpoints of all databases. It may read the whole store.
	List(ctx context.Context) (Values, error)
}

// Hurried is a Store to which a bridge rarely writes progress without events, unless it is asked to.
type Hurried interface {
	Hurry(ctx context.Context) (end func())
}

// Hurry makes a running bridge write and confirm all progress at its usual interval, until end is called. Call it before waiting for the
// checkpoint or the slot to reach an LSN. s may be nil.
func Hurry(ctx context.Context, s Store) (end func()) {
	if h, ok := s.(Hurried); ok {
		return h.Hurry(ctx)
	}
	return func() {}
}

// Followed is implemented by a Store that can use the connection of a running Await.
type Followed interface {
	// ReadAgain is Read on that connection, if there is one. It may have broken since Await has last used it.
	ReadAgain(context.Context) (Values, error)
	// SharedNotes is Notes on that connection, which then stays open until they are closed too.
	SharedNotes() Notes
}

// SharedNotes is Store.Notes for a task of a running bridge that keeps them open, and repeats a write that has failed.
func SharedNotes(s Store) (Notes, error) {
	if f, ok := s.(Followed); ok {
		return f.SharedNotes(), nil
	}
	return s.Notes()
}

// ReadAgain is Store.Read for a check that a running bridge repeats.
func ReadAgain(ctx context.Context, s Store) (Values, error) {
	if f, ok := s.(Followed); ok {
		return f.ReadAgain(ctx)
	}
	return s.Read(ctx)
}

// Heartbeater is implemented by Notes that can show without a write that their user lives.
type Heartbeater interface {
	// Heartbeat shows that the writer of a key lives now. Each Heartbeater is for one key.
	Heartbeat(ctx context.Context, key string) error
	// Heartbeats returns the time of the last heartbeat of each key, by the caller's clock. It is zero if that Heartbeater has no connection.
	Heartbeats(ctx context.Context, keys []string) (map[string]time.Time, error)
}

// Copied is a Store that a restore of the database may take back too. It keeps a copy of the checkpoint elsewhere.
type Copied interface {
	// Copy returns the last checkpoint that was written from here, or nil, and where that copy is.
	Copy() (c *checkpoint.Checkpoint, place string, err error)
}

// Resume is c.Resume for the checkpoint of s, which nobody may write meanwhile. It also fails with *replication.GapError if the store was
// restored. Even then a session resumes from c, and not from its copy: dead letters after c were lost with it.
func Resume(s Store, c *checkpoint.Checkpoint, server checkpoint.ServerState) (checkpoint.Resume, error) {
	r, err := c.Resume(server)
	copied, ok := s.(Copied)
	if err != nil || !ok {
		return r, err
	}
	last, place, err := copied.Copy()
	switch {
	case err != nil || last == nil:
		return r, err
	case last.SystemID != server.SystemID || last.Timeline != server.Timelines.Current():
		end, err := last.CommonHistory(server)
		if err == nil && last.Timeline == c.Timeline && last.Pos > end { // a promotion, which needs no operator
			r.LostWAL = checkpoint.Range{From: end, To: max(last.Pos, r.LostWAL.To)}
		}
		return r, err
	}
	return r, checkNotOlder(s, server.Slot, c, last, place)
}

// CheckNotRestored is the comparison of Resume with the copy, for a command beside which a bridge may run. read returns the checkpoint of s, or nil.
func CheckNotRestored(s Store, server replication.Server, slot string, read func() (*checkpoint.Checkpoint, error)) error {
	copied, ok := s.(Copied)
	if !ok {
		return nil
	}
	last, place, err := copied.Copy() // first, because a bridge writes it last
	if err != nil || last == nil {
		return err
	}
	if last.SystemID != server.SystemID || last.Timeline != server.Timeline { // after a promotion, the copy may be ahead
		return nil
	}
	c, err := read()
	if err != nil || c == nil {
		return err
	}
	return checkNotOlder(s, slot, c, last, place)
}

// checkNotOlder fails if c is older than last, which is its copy in place.
func checkNotOlder(s Store, slot string, c, last *checkpoint.Checkpoint, place string) error {
	isOlder := last.Pos > c.Pos || last.Pos == c.Pos && last.OpenIndex > c.OpenIndex
	if !isOlder {
		return nil
	}
	return &replication.GapError{
		Slot: slot, From: c.Pos, SlotIntact: true,
		Reason: fmt.Sprintf("the checkpoint in %s is older than its copy in %s, which is at %s: the server was restored, or is a clone. "+
			"Events were published that it may not have", s.Place(), place, last.Pos),
	}
}
