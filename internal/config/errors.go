package config

import (
	"fmt"
	"strings"
)

// Error is one problem in a configuration file, with its location. A missing key is reported at the location of its parent.
type Error struct {
	File         string
	Line, Column int // 1-based; columns count characters
	Message      string
}

// Error returns file:line:column: message.
func (e *Error) Error() string {
	return fmt.Sprintf("%s:%d:%d: %s", e.File, e.Line, e.Column, e.Message)
}

// Errors lists all problems in a configuration file, sorted by line and column.
type Errors []*Error

// Error returns one problem per line.
func (e Errors) Error() string {
	lines := make([]string, len(e))
	for i, problem := range e {
		lines[i] = problem.Error()
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns the problems, as the result of errors.Join does.
func (e Errors) Unwrap() (all []error) {
	for _, problem := range e {
		all = append(all, problem)
	}
	return all
}
