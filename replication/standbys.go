package replication

import (
	"regexp"
	"slices"
	"strings"
)

// StandbyList says what the value of synchronous_standby_names means for one walsender.
type StandbyList int32

const (
	// EmptyList means that no COMMIT waits for a standby server.
	EmptyList StandbyList = iota
	// NamesOthers means that COMMITs wait for standby servers, and that the walsender is not one.
	NamesOthers
	// Wildcard means that * matches the walsender, so that its confirmations can release COMMITs.
	Wildcard
	// NamesIt means that the list has the walsender's own name, so the user has chosen to let
	// COMMITs wait for it.
	NamesIt
)

// ParseStandbyList returns what names, a value of synchronous_standby_names, means for the
// walsender with an application_name.
func ParseStandbyList(names, application string) StandbyList {
	isApplication := func(name string) bool { return strings.EqualFold(name, application) }
	switch members := standbyNames(names); {
	case len(members) == 0:
		return EmptyList
	case slices.ContainsFunc(members, isApplication):
		return NamesIt
	case slices.Contains(members, "*"):
		return Wildcard
	}
	return NamesOthers
}

// delaysEvents reports whether an event must wait until its transaction is visible. If the list
// names walferry, the COMMIT waits for the event instead.
func (l StandbyList) delaysEvents() bool { return l == NamesOthers || l == Wildcard }

var (
	quorum      = regexp.MustCompile(`(?i)^\s*(?:(?:first|any)\s+)?\d+\s*\(`)
	standbyName = regexp.MustCompile(`"(?:[^"]|"")*"|[^\s,()"]+`)
)

// standbyNames returns the members of a list, by Postgres' rules (syncrep_gram.y).
func standbyNames(names string) []string {
	if names == "" {
		return nil
	}
	members := standbyName.FindAllString(quorum.ReplaceAllString(names, ""), -1)
	for i, name := range members {
		if strings.HasPrefix(name, `"`) {
			members[i] = strings.ReplaceAll(name[1:len(name)-1], `""`, `"`)
		}
	}
	return members
}
