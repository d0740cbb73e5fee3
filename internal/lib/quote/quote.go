// Package quote keeps text that users have chosen from being interpreted: by a terminal, by the shell
// that a printed command is pasted into, or by LIKE.
package quote

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// control reports whether r can move the cursor, begin an escape sequence, or reorder a line.
func control(r rune) bool {
	return unicode.IsControl(r) || r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// replace replaces each control character, and each byte that is not UTF-8, with the result of escape.
func replace(text string, escape func(r rune, raw string) string) string {
	var b strings.Builder
	copied := 0
	for i := skipPrintable(text, 0); i < len(text); i = skipPrintable(text, i) {
		r, n := utf8.DecodeRuneInString(text[i:])
		raw := text[i : i+n]
		if control(r) || r == utf8.RuneError && n == 1 {
			if escaped := escape(r, raw); escaped != raw {
				b.WriteString(text[copied:i])
				b.WriteString(escaped)
				copied = i + n
			}
		}
		i += n
	}
	if copied == 0 {
		return text
	}
	b.WriteString(text[copied:])
	return b.String()
}

// skipPrintable returns the offset after the printable ASCII characters at text[i].
func skipPrintable(text string, i int) int {
	const each = 0x0101010101010101
	for ; i+8 <= len(text); i += 8 {
		// One of the terms has the top bit of the first byte that is below a space or above a tilde.
		w := binary.LittleEndian.Uint64([]byte(text[i : i+8]))
		if ((w-each*' ')|(w+each))&(each*0x80) != 0 {
			break
		}
	}
	for i < len(text) && ' ' <= text[i] && text[i] <= '~' {
		i++
	}
	return i
}

// Text returns text as one line, with control characters written as in Go: \n, \x1b.
func Text(text string) string {
	return replace(text, func(_ rune, raw string) string { return strings.Trim(strconv.Quote(raw), `"`) })
}

// Error returns the Text of err. Only the line breaks between joined errors stay.
func Error(err error) string {
	var inner []error
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		inner = joined.Unwrap()
	} else if e := errors.Unwrap(err); e != nil {
		inner = []error{e}
	}
	var b strings.Builder
	rest := err.Error()
	for i, e := range inner {
		if before, after, found := strings.Cut(rest, e.Error()); found {
			if i == 0 || before != "\n" {
				before = Text(before)
			}
			b.WriteString(before + Error(e))
			rest = after
		}
	}
	return b.String() + Text(rest)
}

// JSON escapes the control characters that JSON encoders leave as they are. The value stays the same.
func JSON(encoded string) string {
	return replace(encoded, func(r rune, raw string) string {
		if r < ' ' { // not in a string
			return raw
		}
		return fmt.Sprintf(`\u%04x`, r)
	})
}

var quotedSQL = regexp.MustCompile(`("[^"]*")+|('[^']*')+`)

// SQL writes the control characters in a statement's quoted names and literals as Unicode escapes. It means the same to Postgres.
func SQL(statement string) string {
	return quotedSQL.ReplaceAllStringFunc(statement, func(quoted string) string {
		if !strings.ContainsFunc(quoted, control) {
			return quoted
		}
		return "U&" + replace(strings.ReplaceAll(quoted, `\`, `\\`), func(r rune, _ string) string { return fmt.Sprintf(`\%04x`, r) })
	})
}

var plainWord = regexp.MustCompile(`^[\w.,:/@%+-][\w.,:/=@%+-]*$`)

// Word quotes text, if necessary, so that a shell reads it as one word.
func Word(text string) string {
	switch {
	case plainWord.MatchString(text):
		return text
	case Text(text) == text:
		return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
	}
	// The quote is a number, so that a shell without $'…' still sees one quoted word.
	return "$'" + replace(strings.NewReplacer(`\`, `\\`, `'`, `\047`).Replace(text), func(_ rune, raw string) (octal string) {
		for _, c := range []byte(raw) {
			octal += fmt.Sprintf(`\%03o`, c)
		}
		return octal
	}) + "'"
}

// Sprintf is fmt.Sprintf with Text applied to each argument.
func Sprintf(format string, args ...any) string { return sprintf(Text, format, args...) }

// Command formats a command line for a shell, with Word applied to each argument.
func Command(format string, args ...any) string { return sprintf(Word, format, args...) }

func sprintf(quote func(string) string, format string, args ...any) string {
	if len(args) == 0 {
		return fmt.Sprintf(format, args...) // this call also makes vet check the formats of all callers
	}
	quoted := make([]any, len(args))
	for i, value := range args {
		quoted[i] = argument{value, quote}
	}
	return fmt.Sprintf(format, quoted...)
}

type argument struct {
	value any
	quote func(string) string
}

// Format implements fmt.Formatter.
func (a argument) Format(f fmt.State, verb rune) {
	_, _ = io.WriteString(f, a.quote(fmt.Sprintf(fmt.FormatString(f, verb), a.value))) // f is a buffer
}

// Like turns a pattern in which * stands for any text into a pattern for SQL's LIKE.
// All other characters match only themselves.
func Like(pattern string) string { return likeEscapes.Replace(pattern) }

var likeEscapes = strings.NewReplacer(`\`, `\\`, `_`, `\_`, `%`, `\%`, `*`, `%`)
