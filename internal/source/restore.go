package source

// HowToRestore is the advice for something that a deployment has had, and that is gone or replaced. lacksTable says that it is an outbox table.
func HowToRestore(lacksTable bool) string {
	const repair = "`walferry repair` restores what is missing, and publishes the rows that the broker may lack"
	if lacksTable {
		return "run the application's migration if that creates the table, or correct outbox.table. Then " + repair
	}
	return repair
}
