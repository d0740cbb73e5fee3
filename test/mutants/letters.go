package main

const kafkaState = "sink/kafka/kafkastate"

// ofLetters are the bugs to plant in the index of the dead letters in Kafka.
var ofLetters = []mutant{
	{
		name:    "letters-trust-offsets",
		repeats: "a truncated partition has grown again, and its new dead letters count as read",
		edits:   []edit{{kafkaState + "/index.go", "if got != want {", "if got.offset != want.offset {"}},
		checker: checker{"./" + kafkaState, "TestTheIndexNoticesOtherRecordsAtItsOffsets"},
		says:    "got the open letters",
	},
	{
		name:    "letters-skip-compacted",
		repeats: "an open dead letter is left out, because compaction has kept only a later copy of it",
		edits: []edit{{
			kafkaState + "/scan.go",
			"if r.Offset != e.last() || !complete {\n\t\treturn s.stale()",
			"if r.Offset != e.last() || !complete {\n\t\treturn s.advance()",
		}},
		checker: checker{"./" + kafkaState, "TestACompactedLetterIsFoundAtItsCopy"},
		says:    "got the open letters",
	},
}
