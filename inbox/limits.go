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

// These set the limits. Their values are parameters, so that the text is the same for all deadlines.
var (
	selectLimits  = "SELECT 1" + whereLimited(1)
	limitInInsert = whereLimited(3) // for an INSERT, whose first parameters are consumer and ID
)

// whereLimited returns a WHERE clause that is always true.
func whereLimited(firstParameter int) string {
	lock := tighten("lock_timeout", firstParameter)
	idle := tighten("idle_in_transaction_session_timeout", firstParameter+1)
	return " WHERE " + lock + " AND " + idle
}

// forInsert returns the WHERE clause, if there are limits, and all arguments of an INSERT.
func (l limits) forInsert(consumer string, ids any) (where string, args []any) {
	if l != nil {
		where = limitInInsert
	}
	return where, append([]any{consumer, ids}, l...)
}

// tighten changes a setting until the end of the transaction, unless it is lower already. 0 means no limit.
func tighten(setting string, parameter int) string {
	return fmt.Sprintf(`CASE WHEN nullif(current_setting('%[1]s'), '0')::interval <= $%[2]d::text::interval THEN true
		ELSE set_config('%[1]s', $%[2]d::text, true) IS NOT NULL END`, setting, parameter)
}
