package sequences

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/walferry/walferry/test/sequences/model"
)

// A letter is a line of `walferry dlq list`.
type letter struct {
	position string
	event    int
}

// observe completes o with what a user can see now, and has the model judge it.
func (w *world) observe(o model.Observation) {
	var arrived []int
	for _, m := range w.broker.read() {
		r := m.record()
		o.Records, arrived = append(o.Records, r), append(arrived, r.N)
		w.tally["records by "+string(r.Path)]++
	}
	if arrived != nil {
		w.tell("-> records %v", arrived)
	}
	before := w.letters
	w.letters = w.listLetters()
	for _, l := range w.letters {
		o.Letters = append(o.Letters, l.event)
	}
	if !slices.Equal(before, w.letters) {
		w.tell("-> dead letters %v", o.Letters)
	}
	o.Rows, o.Parking, o.Paused, w.observed = w.rows(), w.options[parkKeys], w.paused, true
	w.model.Unordered = w.shuffled && !w.options[orderColumn] // as it is now, and not as it was at the rewrite: see docs/migrations.md
	for _, v := range w.model.Observe(o) {
		w.violate(v)
	}
}

func (w *world) listLetters() (letters []letter) {
	if !w.model.HasFlawed() { // saves a process. If a good event is a dead letter, it counts as lost
		return nil
	}
	for line := range strings.Lines(w.expect(w.quietly("dlq list --json"), 0).stdout) {
		var listed struct{ Origin, ID string }
		w.check(json.Unmarshal([]byte(line), &listed))
		table, position, _ := strings.Cut(listed.Origin, " ")
		if w.positions[position] == 0 { // an id is used again only after its dead letter was listed
			w.positions[position] = w.model.Newest(w.table(table).names[0], listed.ID)
			w.tally["dead letters"]++
		}
		if w.positions[position] == 0 {
			w.abort(model.Invented, "a dead letter is of no committed event: %s", line)
		}
		letters = append(letters, letter{position, w.positions[position]})
	}
	return letters
}
