package source

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/state"
)

var gapName = regexp.MustCompile(`^` + checkpoint.GapPrefix + `\d{8}-\d{6}$`)

// IsGapName reports whether a saved checkpoint has a name that checkpoint.SaveGap gives. A name such as gap-fix is a user's.
func IsGapName(name string) bool { return gapName.MatchString(name) }

// OpenGaps returns the names of the checkpoints before the accepted gaps that are not closed yet, oldest first.
func OpenGaps(values state.Values, key string) []string {
	return slices.DeleteFunc(checkpoint.SavedNames(values, key), func(name string) bool { return !IsGapName(name) })
}

// GapAccepted says what an open gap means.
const GapAccepted = "a gap was accepted, so the tables may hold rows that were never published"

// HowToCloseGaps is the advice for the open gaps with these names.
func HowToCloseGaps(names []string) string {
	return "`walferry repair` publishes the rows that may be missing. " +
		"Only if you have verified that no event is missing, as before a planned move, run " +
		"`walferry settle --assume-delivered --gap " + strings.Join(names, " --gap ") + "` instead. " +
		"Either closes the gap once the bridge has started"
}

// CheckGaps fails if a gap is open whose name is not among except.
func CheckGaps(values state.Values, key string, except ...string) error {
	open := OpenGaps(values, key)
	if slices.ContainsFunc(open, func(name string) bool { return !slices.Contains(except, name) }) {
		return hint.Errorf(HowToCloseGaps(open), GapAccepted)
	}
	return nil
}

// SkippedTables returns the tables of the checkpoints that are not among those which a command reads. A gap between
// these checkpoints may have rows of them, and so stays open.
func SkippedTables(read []config.Outbox, checkpoints ...*checkpoint.Checkpoint) []string {
	skipped := map[string]bool{}
	for _, c := range checkpoints {
		for name := range c.Membership {
			if isTable := strings.Contains(name, "."); isTable {
				skipped[name] = true
			}
		}
	}

	for _, t := range read {
		delete(skipped, t.Table)
	}
	return slices.Sorted(maps.Keys(skipped))
}
