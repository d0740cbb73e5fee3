package main

// ofCatchUp are the bugs to plant in what reads a backlog by copies of the slot.
var ofCatchUp = []mutant{
	{
		name:    "leg-without-drain",
		repeats: "a session ends with its leg, and does not wait for what is in flight: ours",
		edits:   []edit{{"internal/wal/session.go", "so the state stays\n\t\terr = nil", "so the state stays\n\t\treturn nil"}},
		checker: checker{"./test/sim", "TestSimulation"},
		says:    "after the end of a leg",
	},
	{
		name:    "boundary-as-position",
		repeats: "the boundary of a range is confirmed, which may lie inside of a commit record: ours",
		edits:   []edit{{"internal/wal/catchup/leg.go", "r.end = at.confirmed", "r.end = min(at.confirmed, to)"}},
		checker: checker{"./test/sim", "TestSimulation"},
		says:    "where no record begins or ends",
	},
	{
		name:    "failed-range-as-empty",
		repeats: "the range of a reader that has failed is taken for one without events: ours",
		edits:   []edit{{"internal/wal/catchup/leg.go", "if l.Why = l.result.err; l.Why != nil {", "if false {"}},
		checker: checker{"./test/sim", "TestSimulation"},
		says:    "events are not in Kafka",
	},
}
