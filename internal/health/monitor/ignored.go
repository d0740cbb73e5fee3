package monitor

import (
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
)

// Any role can write logical messages, so what a bridge remembers of ignored ones is bounded.
const (
	ignoredEntries     = 10        // further prefixes share an entry for each cause
	ignoredPrefixBytes = 100       // a longer prefix is cut
	ignoredFor         = time.Hour // how long an entry stays after its last message
)

// IgnoredMessages lists the logical messages that look like events, but were not published. It does not change once it is part of a Status.
type IgnoredMessages struct {
	Prefixes []IgnoredPrefix `json:"prefixes"`
}

// IgnoredPrefix counts the messages with one prefix that were ignored for one reason.
type IgnoredPrefix struct {
	Prefix   string    `json:"prefix,omitempty"` // empty if the entry may stand for several
	Messages int64     `json:"messages"`
	Last     time.Time `json:"last"` // when the bridge read the last one
	Reason   string    `json:"reason"`
	Hint     string    `json:"hint"`
}

func (p IgnoredPrefix) String() string {
	prefix := ""
	if p.Prefix != "" {
		prefix = fmt.Sprintf(" with the prefix %q", p.Prefix)
	}
	return fmt.Sprintf("%s logical message(s)%s were not published, the last at %s: %s", humanize.Comma(p.Messages), prefix, p.Last.Format(time.RFC3339), p.Reason)
}

// All returns the entries of m, which may be nil.
func (m *IgnoredMessages) All() []IgnoredPrefix {
	if m == nil {
		return nil
	}
	return m.Prefixes
}

// inUTC converts the times of m, which may be nil. That removes the monotonic readings that recent uses, so m must be a copy.
func (m *IgnoredMessages) inUTC() *IgnoredMessages {
	for i, p := range m.All() {
		m.Prefixes[i].Last = p.Last.UTC()
	}
	return m
}

// recent returns a copy of m without the entries that have expired, or nil if none is left.
func (m *IgnoredMessages) recent() *IgnoredMessages {
	left := slices.DeleteFunc(slices.Clone(m.All()), func(p IgnoredPrefix) bool { return time.Since(p.Last) >= ignoredFor })
	if len(left) == 0 {
		return nil
	}
	return &IgnoredMessages{left}
}

// IgnoreCause is why a message is ignored, and what to do about it.
type IgnoreCause struct{ Reason, Hint string }
