package main

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/walferry/walferry/internal/commands/dlq"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/event"
)

// parseAsInFiles makes the flags of cmd and of all its subcommands read durations as the configuration does.
func parseAsInFiles(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "duration" {
			f.Value = (durationValue{f.Value})
			if f.DefValue == "0s" {
				f.DefValue = "0" // pflag leaves only this default out of the help
			}
		}
	})
	for _, sub := range cmd.Commands() {
		parseAsInFiles(sub)
	}
}

// durationValue wraps pflag's own value for durations.
type durationValue struct{ pflag.Value }

// Set implements pflag.Value.
func (v durationValue) Set(text string) error {
	d, ok := input.Duration(text)
	if !ok {
		return errors.New("must be a duration such as 30s, 5m or 7d")
	}
	return v.Value.Set(d.String())
}

// lsnFlag parses the value of the named flag as an LSN, or as the position of an event. It returns the zero position for an empty value.
func lsnFlag(name, text string) (event.Position, error) {
	at, ok := input.LSN(text)
	if !ok && text != "" {
		return at, fmt.Errorf("%s: %s is not an LSN such as 16/B374D848, or the position of an event in the WAL", name, shown(text))
	}
	return at, nil
}

// timeFlag parses the value of the named flag as a time, or as a duration before now. It returns the zero time for an empty value.
func timeFlag(name, text string, now time.Time) (time.Time, error) {
	at, err := input.Time(text, now)
	if err != nil && text != "" {
		return at, fmt.Errorf("%s: %s %w", name, shown(text), err)
	}
	return at, nil
}

// positionLike matches a position that was mistyped or cut off.
var positionLike = regexp.MustCompile(`(?i)^(row/\d*|[0-9a-f]+(/[0-9a-f]*)+)$`)

// eventName parses an argument as the position of an event, or else as its id.
func eventName(text string) (dlq.Name, error) {
	switch at, ok := input.Position(text); {
	case ok:
		return dlq.Name{Position: at}, nil
	case text == "" || positionLike.MatchString(text) || input.HasPassword(text):
		return dlq.Name{}, fmt.Errorf("%s is not a position such as 7312345678901234567/1/0/15A1DB3/0", shown(text))
	}
	return dlq.Name{ID: text}, nil
}

// flagError is the error for a flag that cannot be parsed. pflag's own repeats the word.
func flagError(_ *cobra.Command, err error) error {
	if second, ok := errors.AsType[*secondValueError](err); ok {
		return &usageError{second}
	}
	if input.MaybeSecret(err.Error()) {
		err = errors.New("an unknown flag, or one for another kind of value, has what may be a connection string")
	}
	return &usageError{err}
}

// isDSN reports whether a connection string stands in place of a file's name.
func isDSN(path string) bool { return input.HasPassword(path) || strings.Contains(path, "://") }

// withoutDSNAsPath replaces the error for such a file, which would repeat the password.
func withoutDSNAsPath(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok && isDSN(e.Path) {
		return errors.New("a flag or an argument needs a file, not a connection string")
	}
	return err
}

// shown quotes a word of the command line for a message, unless it may be a connection string, or a part of one that the shell has split.
func shown(word string) string {
	if input.MaybeSecret(word) {
		return "what may be a connection string"
	}
	return strconv.Quote(word)
}
