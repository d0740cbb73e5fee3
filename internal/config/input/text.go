// Package input reads values as people write and paste them: durations, sizes, times, places in the WAL and connection strings. Flags and
// configuration files share these parsers. A spelling with one meaning is taken. One with two meanings is refused.
package input

import (
	"regexp"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns the content of a text file without its byte order mark. If the mark is that of UTF-16, which the > of Windows PowerShell
// writes, the content is converted to UTF-8.
func Decode(data []byte) []byte {
	// The decoder of UTF-8 would change a password in Latin-1, so text without a mark stays as it is.
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), data) // invalid UTF-16 becomes U+FFFD
	return text
}

const byteOrderMark = "\ufeff"

var blankEnd = regexp.MustCompile(`[\r\n][ \t\r\n]*$`)

// Line returns text without its last line break, and without the blank lines that follow. Spaces in the line stay: a password may have them.
func Line(text string) string { return blankEnd.ReplaceAllString(text, "") }

// unquote returns text without the white space and the pair of quotes around it.
func unquote(text string) string {
	text = strings.TrimSpace(strings.TrimPrefix(text, byteOrderMark))
	for _, pair := range [][2]string{{`"`, `"`}, {"'", "'"}, {"`", "`"}, {"“", "”"}, {"‘", "’"}} {
		if rest, ok := strings.CutPrefix(text, pair[0]); ok && strings.HasSuffix(rest, pair[1]) {
			return strings.TrimSpace(strings.TrimSuffix(rest, pair[1]))
		}
	}
	return text
}

var passwordPair = regexp.MustCompile(`(?i)(password|pwd|psw)\s*=`)

// HasPassword reports whether text has the pair of a connection string that gives a password.
func HasPassword(text string) bool { return passwordPair.MatchString(text) }

// MaybeSecret reports whether text may be a misplaced connection string with a password, which no message must repeat.
func MaybeSecret(text string) bool { return strings.Contains(text, "@") || HasPassword(text) }

// Choice returns the one of choices that text spells, in any case and with - or _ between its words.
func Choice(text string, choices ...string) (choice string, ok bool) {
	plain := func(s string) string { return strings.ReplaceAll(strings.TrimSpace(s), "-", "_") }
	for _, choice := range choices {
		if strings.EqualFold(plain(text), plain(choice)) {
			return choice, true
		}
	}
	return text, false
}

// Bool parses true, yes or on, and false, no or off, in any case.
func Bool(text string) (value, ok bool) {
	_, value = Choice(text, "true", "yes", "on")
	_, no := Choice(text, "false", "no", "off")
	return value, value || no
}
