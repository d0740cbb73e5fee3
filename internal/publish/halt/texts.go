package halt

import (
	"regexp"
	"strings"
)

// A stored note has its reason and its source only as text. This file has all that is concluded
// from those texts. They are a part of the stored format, so testdata/reasons.txt lists them, and
// a test fails if one is reworded.

// HasNoDestination reports whether the only fault of the event of n is a topic that the configuration does not provide for.
func HasNoDestination(n *PoisonNote) bool {
	return strings.Contains(n.Reason, "not among allowed_topics") || strings.HasSuffix(n.Reason, " takes its topic")
}

// Explain says a reason in plain words, or returns "" if it needs no explanation.
func Explain(reason string) string {
	found := illegalCharacter.FindStringSubmatch(reason)
	switch {
	case found == nil:
		return ""
	case found[1] == "' '":
		return "a topic name cannot contain a space"
	}
	return "a topic name cannot contain " + found[1]
}

var illegalCharacter = regexp.MustCompile(`topic name: ('.+') is none of a-z`)

// IsInternal reports whether n is about a transaction that Postgres has failed to send with an internal error.
func IsInternal(n *PoisonNote) bool { return n.XID != 0 && internalError.MatchString(n.Reason) }

var internalError = regexp.MustCompile(`\(SQLSTATE XX\w{3}\)$`)

// WithoutDetails strips numbers and quoted characters from a failure reason, so that the reasons of different events can be compared.
func WithoutDetails(reason string) string {
	return details.ReplaceAllString(synonyms.Replace(reason), "")
}

// synonyms makes the reasons for illegal topics of all brokers equal to those of Kafka, which stored decisions may have with any broker.
var synonyms = strings.NewReplacer("' is not allowed", "' is none of a-z A-Z 0-9 . _ -", " bytes, the limit is", " characters, the limit is",
	"name: it is empty, . or ..", "name: it is empty", "the endpoint '", "the endpoint'")

var details = regexp.MustCompile(`\d+|'\\?.[^']*'`)
