package main

import (
	"bytes"
	"io"
	"os"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/term"

	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/lib/wrap"
)

// fitted wraps the lines that are written to w, if that is a terminal. A Write must have whole lines. Events, SQL scripts, YAML and JSON must
// not pass through it.
func fitted(w io.Writer) io.Writer { return fittedTo(w, w) }

// fittedTo is fitted for a w that writes to terminal. It asks for the width each time, because a window can be resized.
func fittedTo(terminal, w io.Writer) io.Writer {
	return rewriter{w, func(text string) string {
		if width := columns(terminal); width > 0 {
			return wrap.Text(text, width)
		}
		return text
	}}
}

// printTable lets fill write a table, and prints it to fitted(w). A tabwriter does not write whole lines.
func printTable(w io.Writer, fill func(io.Writer) error) error {
	var table bytes.Buffer
	if err := fill(&table); err != nil {
		return err
	}
	_, err := table.WriteTo(fitted(w))
	return err
}

// printFailure prints the error that has ended a command.
func printFailure(w io.Writer, text string) { printRaw(fitted(w), "walferry: "+text+"\n") }

// terminalLog shows each log line as a sentence, followed by the remaining fields, and then by its hint. w writes to terminal.
func terminalLog(terminal, w io.Writer) io.Writer {
	return zerolog.ConsoleWriter{
		Out:           fittedTo(terminal, w),
		TimeFormat:    time.TimeOnly,
		FieldsExclude: []string{"class", "hint"},
		FormatPrepare: joinSentence,
		FormatExtra: func(fields map[string]any, line *bytes.Buffer) error {
			if advice, _ := fields["hint"].(string); advice != "" {
				line.WriteString("\n  " + wrap.HintLabel + quote.Text(advice))
			}
			return nil
		},
	}
}

// joinSentence moves the database and the cause of a log line into its message.
func joinSentence(fields map[string]any) error {
	if _, endsSession := fields["class"]; endsSession {
		delete(fields, "slot") // the error names it if it matters
	}
	var parts []string
	for _, name := range []string{"database", zerolog.MessageFieldName, "reason", zerolog.ErrorFieldName} {
		if text, _ := fields[name].(string); text != "" {
			parts = append(parts, text)
			delete(fields, name)
		}
	}
	fields[zerolog.MessageFieldName] = strings.Join(parts, ": ")
	return quoteMessage(fields)
}

func isTerminal(file *os.File) bool { return term.IsTerminal(int(file.Fd())) }

// columns returns the width of the terminal that w is. It is 0 for a pipe or a file, and for a terminal without a size, which no person reads.
func columns(w io.Writer) int {
	file, ok := w.(*os.File)
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(int(file.Fd()))
	if err != nil {
		return 0
	}
	return width
}
