package poll

import (
	"regexp"
	"slices"
	"strings"
)

// IDs is what is known of the ids of a table.
type IDs struct {
	Default string   // the expression of the column, or ""
	Sample  []string // the ids of some rows
}

var (
	// The third alternative matches the UUIDv7 that `walferry init` makes before Postgres 18.
	timeOrderedDefault = regexp.MustCompile(`(?i)v7|ulid|clock_timestamp`)
	risingDefault      = regexp.MustCompile(`^(pg_catalog\.)?uuidv7\(\)$`)
	randomDefault      = regexp.MustCompile(`^\(*([^(]*\.)?(gen_random_uuid|uuid_generate_v4|uuidv4)\(\)`)
	uuidVersion        = regexp.MustCompile(`(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?([0-9])[0-9a-f]{3}-?[89ab][0-9a-f]{3}-?[0-9a-f]{12}$`)
)

func (ids IDs) haveVersion(version string) bool {
	return slices.ContainsFunc(ids.Sample, func(id string) bool {
		match := uuidVersion.FindStringSubmatch(id)
		return match != nil && match[1] == version
	})
}

// TimeOrdered reports whether the ids begin with a time. Older rows may still have random ones.
func (ids IDs) TimeOrdered() bool {
	return timeOrderedDefault.MatchString(ids.Default) || ids.haveVersion("7")
}

// Rise reports whether the ids are known to rise within a session, also within a millisecond.
func (ids IDs) Rise() bool { return risingDefault.MatchString(ids.Default) && !ids.haveVersion("4") }

// mayShuffle reports whether ids are, or have been, random. Time-ordered ones may be so within a millisecond.
func (ids IDs) mayShuffle() bool {
	hasRandomRows := ids.haveVersion("4")
	endsRandomly := ids.TimeOrdered() && strings.Contains(ids.Default, "gen_random_uuid")
	return ids.Random() || hasRandomRows || endsRandomly
}

// Random reports whether the ids are known to have no order. The default counts only without rows, because a service may not use it.
func (ids IDs) Random() bool {
	if len(ids.Sample) == 0 {
		return randomDefault.MatchString(ids.Default)
	}
	return ids.haveVersion("4") && !ids.TimeOrdered()
}
