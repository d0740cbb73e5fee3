package config

import "slices"

// MovedSources returns the sources of to with events that from stops publishing, and that to begins to publish. added has the patterns that are
// new in ignore.topics of from, and lifted those that no longer hold for to.
func MovedSources(from, to *Database, added, lifted []string) (moved []TopicNaming) {
	for _, taker := range TopicNamings(to) {
		gives := func(giver TopicNaming) bool {
			moves := func(pattern string) bool {
				rule := IgnoreRule{Pattern: pattern}
				isTaken := giver.mayGive(pattern) && !rule.stillHolds(giver, taker, to.Ignore.Topics)
				hadIgnored := func(former string) bool { return !giver.sameNames(taker) || overlap(former, pattern) }
				return isTaken && slices.ContainsFunc(lifted, hadIgnored)
			}
			sameEvents := giver.Messages == taker.Messages && overlap(giver.Name, taker.Name)
			return sameEvents && slices.ContainsFunc(added, moves)
		}
		if slices.ContainsFunc(TopicNamings(from), gives) {
			moved = append(moved, taker)
		}
	}
	return moved
}

// NamingChanged reports whether db names the topics of some events of a source in another way than when r was stored.
func (r IgnoreRule) NamingChanged(db *Database, source TopicNaming) bool {
	present := TopicNamings(db)
	for _, now := range present {
		sameEvents := now.Messages == source.Messages && overlap(now.Name, source.Name)
		differs := func(former TopicNaming) bool { return !former.sameNames(now) }
		if sameEvents && slices.ContainsFunc(r.SourcesOf(now, present), differs) {
			return true
		}
	}
	return false
}
