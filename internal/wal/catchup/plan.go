package catchup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/event"
)

const (
	// page is a multiple of each size of WAL pages that Postgres can be built with.
	page = 64 << 10
	// legBytes and legTime limit a leg that may be followed by another, because the slot frees WAL only between legs.
	legBytes = 16 // times Config.After
	legTime  = 20 * time.Second
)

var (
	errLegTime = errors.New("the time of the leg is over")
	errOpen    = errors.New("restart_lsn stays behind: a transaction on the server has been open since the backlog began")
	errPinned  = errors.New("restart_lsn stays behind, so each reader would read the same WAL again: " +
		"a transaction was long or large, or much was written between two restart points")
)

// rangeError says that the WAL before an LSN is better left to the stream.
type rangeError struct {
	until event.LSN
	err   error
}

func (e *rangeError) Error() string { return e.err.Error() }

func (e *rangeError) Unwrap() error { return e.err }

// planner cuts the WAL of a leg into ranges, and starts a reader for each.
type planner struct {
	*Leg
	scout *conn
	at    place         // of the scout: the start of the next range
	most  int64         // bytes of WAL in a range, and in a tail
	busy  chan struct{} // has a value for each reader that has started
	// copies has one for each reader that exists. If a slot is free for it, the next one exists already, so that its boundary is known in time.
	copies chan struct{}
}

// seek brings the scout to the start of the leg.
func (p *planner) seek(ctx context.Context) (err error) {
	if err := p.checkSafe(ctx); err != nil {
		return err
	}
	if err := p.scout.copy(ctx, p.Slot); err != nil {
		return err
	}
	if p.To == 0 { // the range of a replay may have ended before
		if pinned, err := p.scout.pinned(ctx); pinned || err != nil {
			return cmp.Or(err, errOpen)
		}
	}
	p.at, _, err = p.scout.look(ctx)
	switch {
	case err != nil:
		return err
	case p.at.confirmed > p.From:
		return fmt.Errorf("slot %q has moved past %s", p.Slot, p.From)
	case p.Wasted > 0 && !p.affords(p.firstBoundaryCost()):
		return errPinned
	case p.at.confirmed < p.From && p.at.tail() <= p.most:
		err = p.skip(ctx, p.From)
	}
	if err == nil && p.at.tail() > p.most {
		return &rangeError{p.From + event.LSN(p.most), errPinned}
	}
	return err
}

// skip moves the scout to an LSN.
func (p *planner) skip(ctx context.Context, to event.LSN) (err error) {
	p.scouted.Add(distance(p.at.restart, to))
	p.at, err = p.scout.skip(ctx, p.at, to)
	return err
}

// affords reports whether the scout may read so many more bytes in search of the leg's first boundary. Nothing is published meanwhile, and WAL
// that was written in a burst has no boundary. Skipping is about ten times as fast as the stream, so a quarter of the backlog costs a fortieth of its time.
func (p *planner) affords(bytes int64) bool {
	return p.To != 0 || p.Wasted+p.scouted.Load()+bytes <= max(p.Left, p.most)/4
}

// firstBoundaryCost returns what the scout reads up to the end of a usual first range, if it finds no restart point.
func (p *planner) firstBoundaryCost() int64 {
	start := place{p.at.restart, p.From}
	return 2*start.tail() + p.rangeFrom(start)
}

// next starts the reader of the next range. It returns false if none follows.
func (p *planner) next(ctx context.Context) (more bool, err error) {
	if err := take(ctx, p.copies); err != nil {
		return false, err
	}
	if err := p.checkSafe(ctx); err != nil {
		return false, err
	}
	end, guarded, err := p.scout.horizon(ctx, p.Slot)
	if err != nil {
		return false, err
	}
	last := end - end%page
	if p.To != 0 && p.To <= end {
		last = p.To // no range follows, so it need not be the start of a page
	}
	switch left := distance(p.at.confirmed, last); {
	case guarded && p.at.confirmed == p.From && left < p.leastRange():
		return false, errors.New("the standbys of synchronized_standby_slots do not have the WAL yet")
	case left <= 0, left < p.leastRange()/8 && last != p.To:
		return false, nil
	}
	reader, err := connect(ctx, p.ConnConfig)
	if err != nil {
		return false, err
	}
	// The last range needs no scout, unless it is the first too: whatever restart_lsn does there, the next walsender reads at most that range again.
	to := cut(p.at, p.rangeFrom(p.at), last)
	more = to != last || guarded || p.at.confirmed == p.From && to != p.To
	p.planning.Store(reader.pid)
	err = reader.copy(ctx, p.scout.slot)
	p.planning.Store(p.scout.pid)
	if err == nil && more {
		err = p.boundary(ctx, last)
		if err == nil && guarded {
			err = p.checkOverhang(ctx, end)
		}
		to = p.at.confirmed
	}
	if err == nil {
		err = take(ctx, p.busy)
	}
	if err != nil {
		reader.close(ctx)
		return false, err
	}
	return more, p.start(ctx, reader, to, func() { <-p.busy; <-p.copies })
}

// checkSafe fails if the stream is safer than another range. What it checks may change at any time.
func (p *planner) checkSafe(ctx context.Context) error {
	if err := p.scout.checkHooks(ctx); err != nil {
		return err
	}
	return p.scout.checkLimit(ctx)
}

// take waits for room in a channel that counts something.
func take(ctx context.Context, counter chan<- struct{}) error {
	select {
	case counter <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// rangeFrom returns the usual size of a range. The more it has to read again, the longer it is.
func (p *planner) rangeFrom(start place) int64 {
	return min(max(p.leastRange(), 3*start.tail()), p.most)
}

// cut returns the end of a range of about that size, which is not after last, and leaves no small rest.
func cut(from place, size int64, last event.LSN) event.LSN {
	to := from.confirmed + event.LSN(size)
	if to += page - to%page; distance(to, last) < size/4 {
		return last
	}
	return to
}

// boundary moves the scout to the end of the next range, which is not after last. It ends where little has to be read again, by the next reader
// and by the next walsender: at most half of what the leg has read.
func (p *planner) boundary(ctx context.Context, last event.LSN) error {
	first := p.at.confirmed == p.From
	for i, to := range []event.LSN{cut(p.at, p.rangeFrom(p.at), last), cut(p.at, p.most, last)} {
		if to <= p.at.confirmed || first && i > 0 && !p.affords(distance(p.at.restart, to)) {
			break
		}
		if err := p.skip(ctx, to); err != nil {
			return err
		}
		if to == p.To || p.at.tail() <= min(p.most, distance(p.From, to)/2) {
			return nil
		}
	}
	return &rangeError{p.at.confirmed, errPinned}
}

// checkOverhang fails if the record that crosses the scout's boundary ends after end. It may be a commit, which the standbys would lack.
func (p *planner) checkOverhang(ctx context.Context, end event.LSN) error {
	boundary := p.at.confirmed
	err := p.scout.call(ctx, timeToRead(p.at.restart, boundary), func(ctx context.Context) error {
		_, err := p.scout.changes(ctx, boundary, p.Stream.PluginOptions()).Close() // it has no rows, and moves the copy to the end of that record
		return err
	})
	if err != nil {
		return fmt.Errorf("find the end of a WAL record: %w", err)
	}
	at, _, err := p.scout.look(ctx)
	if err == nil && at.confirmed > end {
		return &rangeError{at.confirmed, errors.New("the standbys of synchronized_standby_slots have only a part of a WAL record")}
	}
	p.at = at
	return err
}
