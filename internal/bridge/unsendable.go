package bridge

import (
	"errors"
	"time"

	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/state"
)

// A halt at a transaction that Postgres cannot send lasts until a checkpoint has passed the transaction.
// Sessions may try it again meanwhile, but the status keeps showing the halt, so that its alert does not flap.

// After an internal error of Postgres, a halted bridge tries again by itself, with pauses that double.
const (
	firstRetryPause   = time.Minute
	longestRetryPause = time.Hour
)

// isHaltedAt reports whether the bridge has already halted at the transaction of e.
func (b *Bridge) isHaltedAt(e *halt.TransactionError) bool {
	at, halted := b.monitor.KeptHalt()
	return halted && at.CommitLSN == e.Next.CommitLSN
}

// keepHalt makes the halt for err last, if that is about a transaction. Any other halt ends such a one.
func (b *Bridge) keepHalt(err error) {
	e, ok := errors.AsType[*halt.TransactionError](err)
	if ok && b.isHaltedAt(e) {
		b.retryPause = min(2*b.retryPause, longestRetryPause)
	} else {
		b.retryPause = firstRetryPause
		b.monitor.EndHalt()
	}
	if ok {
		b.monitor.KeepHalt(e.Next)
	}
}

// endPassedHalt ends the halt at a transaction if the stored values show that it is over. Any goroutine may call it.
func (b *Bridge) endPassedHalt(values state.Values) {
	at, halted := b.monitor.KeptHalt()
	if !halted {
		return
	}
	c, _ := b.out.DB.Source().Passed(values) // a session reports a checkpoint that cannot be read
	if c == nil {
		return
	}
	passed := c.Pos > at.CommitLSN
	lostByPromotion := c.Timeline > at.Timeline && c.TimelineBegan <= at.CommitLSN
	if passed || lostByPromotion || c.SystemID != at.SystemID {
		b.monitor.EndHalt()
	}
}
