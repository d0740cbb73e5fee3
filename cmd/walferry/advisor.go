package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/wiring"
)

// advisor completes the commands in what a command prints for people, so that they can be pasted. See hint.Target. Events, SQL and
// other data must not pass through it. It changes nothing until the configuration is loaded, and is safe for concurrent use.
type advisor struct {
	mu      sync.Mutex
	file    string
	several bool   // the configuration has several databases
	current string // the database that the output is about now, or "" for all
}

// use notes the configuration, and the value of --config if that was given.
func (a *advisor) use(cfg *config.Config, file string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.file = file
	a.several = len(cfg.Databases) > 1
}

// turnTo says which database the following output is about, and returns the previous one.
func (a *advisor) turnTo(database string) (previous string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	previous = a.current
	a.current = database
	return previous
}

// target returns the target of advice about a database. "" stands for the current one.
func (a *advisor) target(database string) hint.Target {
	a.mu.Lock()
	defer a.mu.Unlock()
	t := hint.Target{File: a.file}
	if a.several {
		t.Database = cmp.Or(database, a.current)
	}
	return t
}

// text returns a writer for messages about a database. "" stands for the current one. A Write must not end inside a command.
func (a *advisor) text(w io.Writer, database string) io.Writer {
	return rewriter{w, func(text string) string { return a.target(database).Text(text) }}
}

var jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// logLine completes the commands in a line of JSON, for the database that the line names.
func (a *advisor) logLine(line string) string {
	var fields struct{ Database string }
	if !strings.Contains(line, "`") || json.Unmarshal([]byte(line), &fields) != nil {
		return line
	}
	target := a.target(fields.Database)
	return jsonString.ReplaceAllStringFunc(line, func(encoded string) string {
		var text string
		if json.Unmarshal([]byte(encoded), &text) != nil || target.Text(text) == text {
			return encoded
		}
		var completed strings.Builder
		encoder := json.NewEncoder(&completed)
		encoder.SetEscapeHTML(false)
		_ = encoder.Encode(target.Text(text)) // encoding a string cannot fail
		return strings.TrimSuffix(completed.String(), "\n")
	})
}

// errorText returns err as it is printed. The advice in each of several joined errors is for the database of that error.
func (a *advisor) errorText(err error) string {
	if joined, ok := err.(interface{ Unwrap() []error }); ok && errors.Join(joined.Unwrap()...).Error() == err.Error() {
		var (
			lines    []string
			previous shownErrors // only that of the last database, so that it is clear which one is meant
		)
		for _, e := range joined.Unwrap() {
			text := a.errorText(e)
			lines = append(lines, previous.shorten(text))
			if databaseOf(e) != "" {
				previous = shownErrors{text}
			}
		}
		return strings.Join(lines, "\n")
	}
	return a.target(databaseOf(err)).Text(quote.Error(withServerHint(withoutDSNAsPath(err))))
}

// withServerHint gives a failed connection the hint of `walferry run`, if the command has not done that.
func withServerHint(err error) error {
	if !wiring.IsAboutServer(err) || strings.Contains(err.Error(), " (hint: ") {
		return err
	}
	explained, _ := errors.AsType[*bridge.Error](bridge.Explain("", err))
	if explained.Hint == "" {
		return err
	}
	return fmt.Errorf("%w (hint: %s)", err, explained.Hint)
}

// databaseOf returns the name of the database that err is about, or "".
func databaseOf(err error) string {
	if e, ok := errors.AsType[*databaseError](err); ok {
		return e.database
	}
	if e, ok := errors.AsType[*bridge.Error](err); ok {
		return e.Database
	}
	return ""
}
