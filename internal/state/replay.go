package state

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/quote"
)

// ReplaySlotPrefix and the ID of a replay name its temporary slot.
const ReplaySlotPrefix = "walferry_replay_"

// Replay says how far an unfinished replay has come in one entry. It is the part of a value of
// Replays or SelectiveReplays that a status shows.
type Replay struct {
	ID       string      `json:"id"`        // the value for `--resume`
	Range    ReplayRange `json:"range"`     // the transactions to replay
	SystemID string      `json:"system_id"` // the system identifier of the Postgres cluster
	Timeline uint32      `json:"timeline"`  // the timeline of the LSNs
	Started  time.Time   `json:"started"`   // when the replay started
	Time     time.Time   `json:"time"`      // when the progress was stored
	// Reached is the LSN before which the broker has acknowledged all replayed events.
	Reached event.LSN `json:"reached"`
	// Several is true if the replay covers other entries too.
	Several bool `json:"several,omitempty"`
	// FromTable is true for a polled entry among those, which has no LSNs and starts again.
	FromTable bool `json:"from_table,omitempty"`
	// Running is true if the replay has not ended. It is not stored.
	Running bool `json:"running,omitempty"`
}

// ReplayRange selects the transactions with From <= commit LSN < To and Since <= commit time <=
// Until, by Postgres' clock. A zero Since or Until leaves that side open.
type ReplayRange struct {
	From  event.LSN `json:"from"`
	To    event.LSN `json:"to"`
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`
}

// ReplaysIn returns the unfinished replays from the WAL among values, the oldest first.
func ReplaysIn(values Values, base string) (replays []Replay) {
	for _, family := range []Family{Replays, SelectiveReplays} {
		for id, value := range family.In(values, base) {
			var r Replay
			if json.Unmarshal(value, &r) == nil && r.ID == id && !r.FromTable {
				replays = append(replays, r)
			}
		}
	}

	slices.SortFunc(replays, func(a, b Replay) int { return strings.Compare(a.ID, b.ID) })
	return replays
}

// ResumeArguments returns the arguments of the command that continues a replay in all its entries.
func ResumeArguments(id string, several bool) []string {
	if several {
		return []string{"replay", "--resume", id, "--database", "*"}
	}
	return []string{"replay", "--resume", id}
}

// Command returns the command line with these arguments, in backquotes, as the subject of a sentence.
// The value of --key must be KEY, because a key may be personal data.
func Command(arguments []string) string {
	words := []string{"walferry"}
	for _, argument := range arguments {
		words = append(words, quote.Word(argument))
	}

	command := "`" + strings.Join(words, " ") + "`"
	if slices.Contains(arguments, "--key") {
		command += ", with your key in place of KEY,"
	}
	return command
}

// Progress says whether the replay runs, and how far it has come. It follows the word "replay".
func (r Replay) Progress() string {
	what := fmt.Sprintf("%s, from %s to %s,", r.ID, r.Range.From, r.Range.To)
	switch {
	case r.Running:
		return fmt.Sprintf("%s is running, and has reached %s", what, r.Reached)
	case r.Several && r.Reached == r.Range.From: // it may be running on another server
		return what + " waits for another database, or was interrupted before it has begun here"
	}
	return fmt.Sprintf("%s was interrupted at %s, %s", what, r.Reached, r.Time.Format(time.RFC3339))
}

// Advice is "" for a running replay. Otherwise it is a sentence that continues Progress.
func (r Replay) Advice() string {
	if r.Running {
		return ""
	}
	return ". To continue it: " + Command(ResumeArguments(r.ID, r.Several))
}

// ShareRunning marks a replay as running in all entries if it runs in one, because the others
// wait for their turn. It changes the lists, of which each entry has one.
func ShareRunning(entries [][]Replay) {
	running := map[string]bool{}
	for _, r := range slices.Concat(entries...) {
		running[r.ID] = running[r.ID] || r.Running
	}

	for _, replays := range entries {
		for i := range replays {
			replays[i].Running = running[replays[i].ID]
		}
	}
}
