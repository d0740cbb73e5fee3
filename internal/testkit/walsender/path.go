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
	answersBefore := make([][]Result, len(list)+1) // by the index in scripted
	for _, stmt := range list {
		if answer, ok := c.aboutSetUp(stmt, len(list) > 1); ok {
			answersBefore[len(scripted)] = append(answersBefore[len(scripted)], answer)
			continue
		}
		if strings.Contains(stmt.body, "pg_catalog.") {
			stmt.body = qualifiedCall.ReplaceAllString(stmt.body, "$1")
		}
		scripted = append(scripted, stmt)
	}
	return func(yield func(Result) bool) {
		answerOwn := func(i int) {
			for _, answer := range answersBefore[i] {
				c.Send(answer.messages()...)
			}
		}
		answerOwn(0)
		if len(scripted) == 0 {
			return
		}
		answered := 0
		for result := range c.results(scripted) {
			if !yield(result) {
				return
			}
			answered++
			answerOwn(answered)
		}
	}
}

// aboutSetUp answers the statements about the search path, and those that accompany the settings of a new session.
func (c *Session) aboutSetUp(stmt statement, hasCompany bool) (_ Result, ok bool) {
	switch {
	case setsPath.MatchString(stmt.body):
		return Result{Tag: "SET"}, true
	case strings.Contains(stmt.comment, "walferry:role-path"), strings.Contains(stmt.comment, "walferry:fix-path"):
		return Answer("public"), true
	case hasCompany && strings.Contains(stmt.comment, "walferry:pid"):
		return Answer(int(c.pid)), true
	}
	return Result{}, false
}
