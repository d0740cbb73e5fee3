package natsbroker

import (
	"slices"
	"strings"
)

// isSubject reports whether a topic is a subject. The router allows no blanks and no wildcards in it.
func isSubject(topic string) bool {
	return !strings.HasPrefix(topic, ".") && !strings.HasSuffix(topic, ".") && !strings.Contains(topic, "..")
}

// filterOf returns the narrowest filter for all topics that match a pattern. A placeholder may have dots, so it stands for all that follows.
func filterOf(pattern string) string {
	fixed, _, open := strings.Cut(pattern, "*")
	if !open {
		return pattern
	}
	return fixed[:strings.LastIndexByte(fixed, '.')+1] + ">"
}

// covers reports whether a filter matches a subject, or all subjects of another filter.
func covers(filter, subject string) bool {
	for {
		want, filterRest, filterGoesOn := strings.Cut(filter, ".")
		token, rest, goesOn := strings.Cut(subject, ".")
		switch {
		case want == ">":
			return true
		case token == ">", want != "*" && want != token, filterGoesOn != goesOn:
			return false
		case !goesOn:
			return true
		}
		filter, subject = filterRest, rest
	}
}

func anyCovers(filters []string, subject string) bool {
	return slices.ContainsFunc(filters, func(filter string) bool { return covers(filter, subject) })
}
