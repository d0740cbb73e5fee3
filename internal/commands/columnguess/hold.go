package columnguess

import "github.com/walferry/walferry/internal/config"

// An outbox table may come from a relay that does not send every row at once.
// Such a relay reads a column like available_at or attempts, and holds some
// rows back. walferry would publish those rows, unless progress.where excludes
// them. This file guesses such columns from their names and types, so that
// commands can warn of them, and suggest the condition.

// Reason is why a relay may hold a row back.
type Reason int

// The reasons.
const (
	NotDue  Reason = iota // the row is to be sent later
	GivenUp               // the row is not to be sent at all
	Expired               // it is too late to send the row
	Retried               // the row has failed too often
)

// The usual names of such columns, as Simplified returns them.
const (
	dueNames = "dueat availableat availableon availablefrom availableafter notbefore " +
		"sendat sendafter deliverat deliverafter publishat publishafter " +
		"processat processafter dispatchat dispatchafter visibleat visibleafter " +
		"scheduledat scheduledfor scheduledtime runat runafter executeat delayuntil"
	expiryNames = "expiresat expireat expireson expires expiry " +
		"expiration expirationtime expirationdate validuntil deadline"
	attemptNames = "attempts attempt attemptcount retries retrycount retry tries trycount " +
		"failures failurecount errorcount deliverycount"
)

// Words that begin the name of a flag, such as abandoned or abandoned_at.
const (
	// givenUpWords leave no doubt that the row is not to be sent.
	givenUpWords = "abandoned dead deadletter deadlettered discarded " +
		"cancelled canceled givenup gaveup poisoned"
	// failedWords may also mark a row that the relay tries again.
	failedWords = "failed deleted skipped ignored parked rejected archived"
)

// Hold is a column by which a relay may hold rows back.
type Hold struct {
	Column
	Reason Reason
	// Sure is true if the column's name can hardly mean anything else.
	Sure bool
}

// isFlag reports whether a column can say yes or no: it is a boolean, or a time
// that stays NULL until it is set.
func isFlag(c Column) bool {
	startsAsNull := c.Nullable && c.Default == ""
	return c.IsBool() || (c.IsTime() && startsAsNull)
}

func isDate(c Column) bool { return c.IsTime() || c.Kind == "date" }

// isDateOrNumber also accepts a time that is stored as a number.
func isDateOrNumber(c Column) bool { return isDate(c) || c.IsInteger() }

// isUnexplainedDate reports whether a column is a time without a known purpose.
// It may be a due time, because no list of names is complete.
func isUnexplainedDate(c Column) bool { return isDate(c) && !c.isBookkeeping() }

// Condition returns SQL that is true for the rows that the column does not hold
// back. It returns "" for a number, because only the relay knows its unit or
// its limit.
func (h Hold) Condition() string {
	switch {
	case h.IsInteger():
		return ""
	case h.IsBool():
		return h.SQL + " IS NOT TRUE"
	case h.Reason == GivenUp:
		return h.SQL + " IS NULL"
	}
	inTime := h.SQL + " <= now()"
	if h.Reason == Expired {
		inTime = h.SQL + " > now()"
	}
	if h.Nullable {
		return "(" + h.SQL + " IS NULL OR " + inTime + ")"
	}
	return inTime
}

// Held returns SQL that is true for the rows that the column may hold back.
func (h Hold) Held() string {
	if h.IsInteger() {
		return h.SQL + " > 0"
	}
	return "(" + h.Condition() + ") is not true"
}

// Meaning returns the end of a sentence that begins with "the column may say".
func (h Hold) Meaning() string {
	switch h.Reason {
	case NotDue:
		return "when a row is due"
	case GivenUp:
		return "that a row is not to be sent"
	case Expired:
		return "when a row expires"
	default:
		return "that a relay has given up on a row"
	}
}

// Extent describes the rows for which Held is true, as in "it is in the future
// in 3 rows". rows is the end of that sentence.
func (h Hold) Extent(rows string) string {
	var value string
	switch {
	case h.IsInteger():
		value = "above 0"
	case h.Reason == NotDue:
		value = "in the future"
	case h.Reason == GivenUp:
		value = "set"
	default:
		value = "in the past"
	}
	return "it is " + value + " in " + rows
}

// advice says what walferry does with the rows of a hold, and how to change that.
func (h Hold) advice(p config.ProgressOptions) (why, cure string) {
	condition := h.Condition()
	if condition == "" {
		condition = "the relay's condition on " + h.SQL
	}
	switch {
	case p.Marks():
		return "walferry publishes such rows at once", "to hold them back, add to outbox.progress.where: " + condition
	case p.By == config.BySnapshot:
		return "progress by snapshot publishes every row at once", "to hold rows back, use progress by marks, with outbox.progress.where: " + condition
	case h.Reason == NotDue:
		return "with the WAL there is no delayed delivery: walferry publishes every row at once",
			"insert a row when it is due, or use source: poll with outbox.progress.where: " + condition
	}
	return "with the WAL, walferry publishes every INSERT, and a backfill publishes older rows",
		"to leave them out of `walferry init --backfill`, add to --where: " + condition
}
