package source

import (
	"regexp"
	"slices"

	"github.com/walferry/walferry/checkpoint"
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

// HowToCloseGap is the advice for the open gap with a name.
func HowToCloseGap(name string) string {
	return "`walferry repair` publishes them, and closes the gap. If you have checked that no event is missing, " +
		"run `walferry checkpoint forget " + name + "` instead, and then `walferry settle --assume-delivered`"
}
