package main

import (
	"slices"
	"strings"
)

// seeAbove takes the place of a cause that is printed already.
const seeAbove = "see above"

// minCause is the length from which the end of an error identifies its cause. Errors of different servers share shorter ends, such as
// "connect: connection refused".
const minCause = 32

// shownErrors are the errors that a command has printed. One outage fails several of its steps, each with its own prefix before the same
// cause. They are compared as text, because some come from other processes.
type shownErrors []string

// once is shorten, and adds the error to s.
func (s *shownErrors) once(text string) string {
	short := s.shorten(text)
	*s = append(*s, text)
	return short
}

// shorten replaces the cause of an error with seeAbove if an earlier error had it. In that case, it also removes a repeated hint.
func (s *shownErrors) shorten(text string) string {
	message, _, _ := strings.Cut(text, " (hint: ")
	hint := strings.TrimPrefix(text, message)
	if s.contain(hint) {
		hint = ""
	}
	for cause := message; len(cause) >= minCause; _, cause, _ = strings.Cut(cause, ": ") {
		if s.contain(cause) {
			return strings.TrimSuffix(message, cause) + seeAbove + hint
		}
	}
	return text
}

func (s *shownErrors) contain(part string) bool {
	return slices.ContainsFunc(*s, func(shown string) bool { return strings.Contains(shown, part) })
}
