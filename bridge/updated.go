package bridge

// rowUpdated counts an UPDATE that has changed a published column, and logs the first one.
func (b *Bridge) rowUpdated(table string) {
	if b.updated.Inc(); !b.sawUpdate {
		b.sawUpdate = true
		b.log.Warn().Str("table", table).Msg("a published column was updated, but the event has the values of the INSERT: write each row complete, in one INSERT. " +
			"`walferry reconcile` finds the records that differ. Further updates are only counted, in walferry_updates_ignored_total")
	}
}
