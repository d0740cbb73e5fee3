package sequences

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// A letter is a line of `walferry dlq list`.
type letter struct {
	position string
	event    int
}

// An observer shows the model the records, the dead letters and the rows.
type observer struct {
	story   *story
	model   *model.Model
	options options
	db      *database
	cli     *cli
	broker  broker

	upToDate  bool           // the model has seen all that the bridge has done
	processes []*process     // all bridges so far
	letters   []letter       // the open ones
	positions map[string]int // the event of each dead letter that was ever listed
	second    *reader        // nil if there is none
	copies    []int          // the events that it has sent
}

// invalidate notes that there may be something new to see.
func (ob *observer) invalidate() { ob.upToDate = false }

// observe completes o with what a user can see now, and has the model judge it.
func (ob *observer) observe(o model.Observation) {
	// A bridge may delete a row at any time. If that is right, its record or dead letter exists by then, so the rows are read first.
	o.Rows, o.Alarms = ob.db.rows(), ob.readLogs()
	o.Copies = ob.copies
	var arrived []int
	for _, m := range ob.broker.read() {
		r := m.record()
		o.Records, arrived = append(o.Records, r), append(arrived, r.N)
		ob.story.tally["records by "+string(r.Path)]++
	}
	if arrived != nil {
		ob.story.tell("-> records %v", arrived)
	}
	before := ob.letters
	ob.letters = ob.listLetters()
	for _, l := range ob.letters {
		o.Letters = append(o.Letters, l.event)
	}
	if !slices.Equal(before, ob.letters) {
		ob.story.tell("-> dead letters %v", o.Letters)
	}
	o.Parking, o.Paused, ob.upToDate = ob.options[parkKeys], ob.db.paused, true
	ob.model.Unordered = ob.db.shuffled && !ob.options[orderColumn] // as it is now, and not as it was at the rewrite: see docs/guides/migrations.md
	for _, v := range ob.model.Observe(o) {
		ob.story.violate(v)
	}
}

func (ob *observer) listLetters() (letters []letter) {
	if !ob.model.HasFlawed() { // saves a process. If a good event is a dead letter, it counts as lost
		return nil
	}
	for line := range strings.Lines(ob.story.expect(ob.cli.quietly("dlq list --json"), 0).stdout) {
		var listed struct{ Origin, ID string }
		ob.story.check(json.Unmarshal([]byte(line), &listed))
		table, position, _ := strings.Cut(listed.Origin, " ")
		if ob.positions[position] == 0 { // an id is used again only after its dead letter was listed
			ob.positions[position] = ob.model.Newest(ob.db.table(table).names[0], listed.ID)
			ob.story.tally["dead letters"]++
		}
		if ob.positions[position] == 0 {
			ob.story.abort(model.Invented, "a dead letter is of no committed event: %s", line)
		}
		letters = append(letters, letter{position, ob.positions[position]})
	}
	return letters
}
