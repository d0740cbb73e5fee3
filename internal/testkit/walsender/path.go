package walsender

import (
	"iter"
	"regexp"
	"slices"
	"strings"
)

var (
	setsPath      = regexp.MustCompile(`^\s*set (local )?search_path `)
	qualifiedCall = regexp.MustCompile(`pg_catalog\.(\w+\()`)
)

// withoutPath is results for a server that has only one schema. Scripts get neither the statements about the search path nor the schema of a function.
func (c *Session) withoutPath(list []statement) iter.Seq[Result] {
	if len(list) == 1 && strings.Contains(list[0].comment, "walferry:path") {
		const noPort = -1
		return slices.Values([]Result{Answer("public", int(c.pid), noPort)})
	}
	var scripted []statement
	setsBefore := make([]int, len(list)+1) // by the index in scripted
	for _, stmt := range list {
		if setsPath.MatchString(stmt.body) {
			setsBefore[len(scripted)]++
			continue
		}
		if strings.Contains(stmt.body, "pg_catalog.") {
			stmt.body = qualifiedCall.ReplaceAllString(stmt.body, "$1")
		}
		scripted = append(scripted, stmt)
	}
	return func(yield func(Result) bool) {
		answerSets := func(i int) {
			for range setsBefore[i] {
				c.Send(Result{Tag: "SET"}.messages()...)
			}
		}
		answerSets(0)
		if len(scripted) == 0 {
			return
		}
		answered := 0
		for result := range c.results(scripted) {
			if !yield(result) {
				return
			}
			answered++
			answerSets(answered)
		}
	}
}
