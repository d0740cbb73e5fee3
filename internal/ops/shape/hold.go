package shape

import "slices"

// Reason is why a relay may hold a row back.
type Reason int

// The reasons.
const (
	NotDue Reason = iota
	GivenUp
	Expired
	Retried
)

// The usual names of columns by which a relay holds rows back, as Simplified returns them.
const (
	dueNames = "dueat availableat availableon availablefrom availableafter notbefore sendat sendafter deliverat deliverafter publishat publishafter " +
		"processat processafter dispatchat dispatchafter visibleat visibleafter scheduledat scheduledfor scheduledtime runat runafter executeat delayuntil"
	expiryNames  = "expiresat expireat expireson expires expiry expiration expirationtime expirationdate validuntil deadline"
	attemptNames = "attempts attempt attemptcount retries retrycount retry tries trycount failures failurecount errorcount deliverycount"
	givenUpWords = "abandoned dead deadletter deadlettered discarded cancelled canceled givenup gaveup poisoned"
	failedWords  = "failed deleted skipped ignored parked rejected archived" // a relay may also try such a row again
)

// Hold is a column by which a relay may hold rows back.
type Hold struct {
	Column
	Reason Reason
	Sure   bool // its name has hardly another meaning
}

// Holds returns the columns by which a relay may hold rows back. Any time may be one, because names do not tell all.
func (cs Columns) Holds() (holds []Hold) {
	add := func(columns Columns, reason Reason, sure bool) {
		for _, c := range columns {
			if !slices.ContainsFunc(holds, func(h Hold) bool { return h.Column == c }) {
				holds = append(holds, Hold{c, reason, sure})
			}
		}
	}
	isFlag := func(c Column) bool { return c.IsBool() || c.IsTime() && c.Nullable && c.Default == "" }
	isDate := func(c Column) bool { return c.IsTime() || c.Kind == "date" }
	add(cs.Named(dueNames).Where(func(c Column) bool { return isDate(c) || c.IsInteger() }), NotDue, true)
	add(cs.Named(timeNames(givenUpWords)).Where(isFlag), GivenUp, true)
	add(cs.Named(timeNames(failedWords)).Where(isFlag), GivenUp, false)
	add(cs.Named(expiryNames).Where(isDate), Expired, false)
	add(cs.Named(attemptNames).Where(Column.IsInteger), Retried, false)
	add(cs.Where(func(c Column) bool { return isDate(c) && !c.isBookkeeping() }), NotDue, false)
	return holds
}

// Condition returns SQL that is true for the rows that the column does not hold back. It is "" for a number, whose unit or limit only the relay knows.
func (h Hold) Condition() string {
	compared := h.SQL + map[Reason]string{NotDue: " <= now()", Expired: " > now()"}[h.Reason]
	switch {
	case h.IsInteger():
		return ""
	case h.IsBool():
		return h.SQL + " IS NOT TRUE"
	case h.Reason == GivenUp:
		return h.SQL + " IS NULL"
	case h.Nullable:
		return "(" + h.SQL + " IS NULL OR " + compared + ")"
	}
	return compared
}

// Held returns SQL that is true for the rows that the column may hold back.
func (h Hold) Held() string {
	if h.IsInteger() {
		return h.SQL + " > 0"
	}
	return "(" + h.Condition() + ") is not true"
}

// Meaning continues "the column may say".
func (h Hold) Meaning() string {
	return [...]string{"when a row is due", "that a row is not to be sent", "when a row expires", "that a relay has given up on a row"}[h.Reason]
}

// Extent says in how many rows Held is true.
func (h Hold) Extent(rows string) string {
	if h.IsInteger() {
		return "it is above 0 in " + rows
	}
	return "it is " + [...]string{NotDue: "in the future", GivenUp: "set", Expired: "in the past"}[h.Reason] + " in " + rows
}
