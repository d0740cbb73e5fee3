package delivery

// A topic that begins at offset 0 need not have every record that consumers have got. It may have replaced another
// topic, or be a mirror that began after older records had expired. So a missing record is a reason to publish a row,
// but does not show that the event is new.

// isSettled reports whether `walferry settle` has covered a row that still counts as delivered.
func (e *Evidence) isSettled(header RowHeader, state State) bool {
	followed := e.streak.Tables[header.Table] != nil
	return state == Delivered && followed && header.XID < e.assumed(header.Table)
}

// KnowsAllTopics reports whether the present topics have got all that was ever sent of a table. That is unknown after
// a loss, and if the streak lacks transactions, such as those before an adopted slot. `walferry settle` hides both.
func (e *Evidence) KnowsAllTopics(table string) bool {
	t := e.streak.Tables[table]
	hadLoss := len(e.lost) > 0 || len(e.streak.Lost) > 0
	return t != nil && t.whole() && !hadLoss && e.streak.Assumed == 0
}
