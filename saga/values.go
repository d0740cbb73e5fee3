package saga

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/walferry/walferry/consume/subscribe"
)

const (
	maxSteps     = 32
	maxIDBytes   = 255
	maxNoteBytes = 1000
	maxDataBytes = 256 << 10
)

// Compare errors with these by errors.Is.
var (
	// ErrInvalid says that an argument is wrong, so the call would fail again.
	ErrInvalid = errors.New("invalid argument")
	// ErrNotFound says that no saga has the name and ID, or that it has expired.
	ErrNotFound = errors.New("no such saga")
	// ErrState says that the saga's state does not allow the change. The transaction can still be used.
	ErrState = errors.New("not possible in this state")
	// ErrTryAgain says that a saga cannot be cancelled yet, because it waits for its participant's answer after a failover. The transaction
	// can still be used. A consumer counts no attempt for this error.
	ErrTryAgain = subscribe.Unavailable(errors.New("try again: after a failover, the saga must first learn from its participant how far it has come"))
)

// A name has no dot, because dots separate the parts of a message's type.
var (
	namePattern  = regexp.MustCompile(`^[a-zA-Z0-9_-]{1,64}$`)
	topicPattern = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,200}$`)
)

func checkName(field, name string) error {
	if !namePattern.MatchString(name) {
		return fmt.Errorf("%w: %s %.70q must be 1 to 64 of the characters a-z A-Z 0-9 _ -", ErrInvalid, field, name)
	}
	return nil
}

// checkText rejects what Postgres cannot store, or JSON would change.
func checkText(field, text string, maxBytes int) error {
	if text == "" || len(text) > maxBytes || !utf8.ValidString(text) || strings.Contains(text, "\x00") {
		return fmt.Errorf("%w: %s must be 1 to %d bytes of UTF-8, without a zero byte", ErrInvalid, field, maxBytes)
	}
	return nil
}

func checkID(id string) error { return checkText("the ID", id, maxIDBytes) }

func checkNote(note string) error { return checkText("the note", note, maxNoteBytes) }

// clip makes a reason fit to be stored.
func clip(reason string) string {
	reason = reason[:min(len(reason), maxNoteBytes)]
	return strings.ReplaceAll(strings.ToValidUTF8(reason, "?"), "\x00", "?")
}

// interval returns an argument for SQL, which is NULL for 0.
func interval(d time.Duration) pgtype.Interval {
	return pgtype.Interval{Microseconds: d.Microseconds(), Valid: d != 0}
}

// timestamp returns an argument for SQL, which is NULL for the zero time.
func timestamp(t time.Time) pgtype.Timestamptz {
	return pgtype.Timestamptz{Time: t, Valid: !t.IsZero()}
}
