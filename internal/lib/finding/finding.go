// Package finding is how sources, brokers and stores tell `walferry doctor` what they have checked.
package finding

import (
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/lib/plural"
)

// Status is the severity of a finding.
type Status string

// The severities.
const (
	OK      Status = "ok"
	Note    Status = "note"    // for information only; no action is needed
	Warning Status = "warning" // walferry runs, but may stop or lose events later
	Failure Status = "error"   // walferry does not start, or publishes nothing
)

// Finding is the result of one check.
type Finding struct {
	Status     Status
	Name       string
	Found, Why string   // what was found, and why it matters
	Cure       []string // each line is SQL, a shell command or prose
	Guess      bool     // the Note suspects a fault. It is no Warning, because doctor fails on those, and the user cannot refute it
	Missing    bool     // it is about something of the broker or the store that `walferry init` creates
	Err        error    // if not nil, it is what was found, and its hint replaces Cure
	First      []string // steps that come before Cure or the hint
}

// Label returns the word with which a command other than doctor prints a finding.
func (f Finding) Label() string {
	if f.Guess {
		return string(Warning)
	}
	return string(f.Status)
}

// Sentence returns a finding without Err as one line, for commands other than doctor.
func (f Finding) Sentence() string {
	return fmt.Sprintf("%s: %s (hint: %s)", f.Found, f.Why, strings.Join(f.Cure, " "))
}

// List collects findings.
type List []Finding

// Add adds a finding.
func (l *List) Add(status Status, name, found, why string, cure ...string) {
	*l = append(*l, Finding{Status: status, Name: name, Found: found, Why: why, Cure: cure})
}

// OK adds a check that has passed.
func (l *List) OK(name, format string, args ...any) {
	l.Add(OK, name, plural.Sprintf(format, args...), "")
}

// Fail adds a check that has failed with err.
func (l *List) Fail(name, why string, err error, cure ...string) {
	*l = append(*l, Finding{Status: Failure, Name: name, Why: why, Cure: cure, Err: err})
}

// Lacks adds a failure for something of the broker or the store that `walferry init` creates.
func (l *List) Lacks(name, found, why string) {
	*l = append(*l, Finding{Status: Failure, Missing: true, Name: name, Found: found, Why: why, Cure: []string{"walferry init"}})
}

// Suspect adds a Guess.
func (l *List) Suspect(name, found, why string, cure ...string) {
	*l = append(*l, Finding{Status: Note, Guess: true, Name: name, Found: found, Why: why, Cure: cure})
}

// Regrade changes the status of the last finding.
func (l *List) Regrade(status Status) { (*l)[len(*l)-1].Status = status }

// ReplaceCure gives the last finding another cure, also in the place of its error's hint.
func (l *List) ReplaceCure(cure ...string) {
	f := &(*l)[len(*l)-1]
	if f.Err != nil {
		f.Found, f.Err = Line(f.Err), nil
	}
	f.Cure = cure
}

// Failed reports whether a check has failed.
func (l List) Failed() bool {
	return slices.ContainsFunc(l, func(f Finding) bool { return f.Status == Failure })
}

// Take adds other findings.
func (l *List) Take(other List) { *l = append(*l, other...) }

// Line returns the text of an error as one line. Those of pgx have several.
func Line(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }

// Some lists the first names.
func Some(names []string) string {
	const listed = 5
	if len(names) > listed {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:listed], ", "), len(names)-listed)
	}
	return strings.Join(names, ", ")
}

// Broker is what a broker has found out about itself.
type Broker struct {
	List
	Name     string // such as "Kafka"
	Answered bool
	Sealed   bool // the client lacks a right on the state that the broker keeps
	// Complete, if not nil, fills in the broker's placeholders in a line of any cure.
	Complete func(string) string
}

// Outage returns why the broker has not answered, or nil.
func (b Broker) Outage() error {
	for _, f := range b.List {
		if !b.Answered && f.Status == Failure && f.Err != nil {
			return f.Err
		}
	}
	return nil
}

// Store is what a store has found out about itself.
type Store struct {
	List
	Unreadable string // if the checkpoint cannot be read: where it is
}
