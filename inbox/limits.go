package inbox

// Postgres keeps the transaction of a lost machine open for hours, and its locks block the successor. So a transaction
// whose context ends in time tells Postgres to end it a little later. A client that is alive never meets these limits.

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"time"
)

// timeoutKey has the Config.Timeout of the module consume in a context that has no deadline, because that timeout
// begins again with the handler. The type is unnamed, so both modules have the same without importing each other.
type timeoutKey = struct{ WalferryTimeout struct{} }

// Waiters give up before the holder of a lock is ended. Otherwise those of a lost machine would get it in turn.
const (
	lockMargin = time.Second
	idleMargin = 2 * time.Second
)

// longestLimit is the most that Postgres accepts, almost 25 days.
const longestLimit = math.MaxInt32 * time.Millisecond

// limits are the values for lock_timeout and idle_in_transaction_session_timeout, or nil.
type limits []any

// limitsOf returns the limits of a transaction that cannot commit after ctx has ended.
func limitsOf(ctx context.Context) limits {
	allowed := time.Duration(math.MaxInt64)
	if timeout, ok := ctx.Value(timeoutKey{}).(time.Duration); ok {
		allowed = timeout
	}
	if deadline, ok := ctx.Deadline(); ok {
		allowed = min(allowed, max(time.Until(deadline), 0))
	}
	if allowed > longestLimit-idleMargin {
		return nil
	}
	return limits{milliseconds(allowed + lockMargin), milliseconds(allowed + idleMargin)}
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) + "ms" }

// where returns a WHERE clause that is true and sets the limits, if there are any. It adds their values to the
// arguments of the statement, so that its text is the same for all deadlines.
func (l limits) where(args ...any) (clause string, all []any) {
	if l == nil {
		return "", args
	}
	lock := tighten("lock_timeout", len(args)+1)
	idle := tighten("idle_in_transaction_session_timeout", len(args)+2)
	return " WHERE " + lock + " AND " + idle, append(args, l...)
}

// tighten changes a setting until the end of the transaction, unless it is lower already. 0 means no limit.
func tighten(setting string, parameter int) string {
	return fmt.Sprintf(`CASE WHEN nullif(current_setting('%[1]s'), '0')::interval <= $%[2]d::text::interval THEN true
		ELSE set_config('%[1]s', $%[2]d::text, true) IS NOT NULL END`, setting, parameter)
}
