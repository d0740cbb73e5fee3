// Package wrap breaks messages into the lines of a terminal. It breaks between words, and never inside a command or a quoted name, which must
// survive copying. A command that is too long for a line is left to the terminal.
//
// Messages should have their commands in backquotes. SQL and the brokers' tools are also recognized without them, by their first words.
package wrap

import (
	"regexp"
	"strings"
	"unicode/utf8"
)

// Text wraps each complete line of text. Later parts of a line are always indented, so that a user's text cannot pass for a message.
func Text(text string, width int) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		content, complete := strings.CutSuffix(line, "\n")
		if !complete || commandRow.MatchString(content) {
			b.WriteString(line)
			continue
		}
		for _, part := range separateHint(content, width) {
			b.WriteString(breakLine(part, width) + "\n")
		}
	}
	return b.String()
}

func breakLine(line string, width int) string {
	if length(line) <= width {
		return line
	}
	head, indent := margin(line, width)
	return fill(head, pieces(line[len(head):]), indent, width)
}

// Paragraph fills lines with the words of a text that users have no part in, such as a help text.
// The first line begins with label, and the others are indented as far.
func Paragraph(label, text string, width int) string {
	oneLine := strings.Join(strings.Fields(text), " ")
	return fill(label, word.FindAllString(oneLine, -1), length(label), width) + "\n"
}

// fill writes the pieces after head, and indents each later line.
func fill(head string, pieces []string, indent, width int) string {
	var b strings.Builder
	b.WriteString(head)
	column := length(head)
	for i, piece := range pieces {
		if i == 0 || column+length(piece) <= width {
			b.WriteString(piece)
			column += length(piece)
			continue
		}
		piece = strings.TrimLeft(piece, " ")
		column = indent + length(piece)
		start := indent
		if column > width { // it gets a line of its own, with all the room
			start = min(indent, hanging)
		}
		b.WriteString("\n" + strings.Repeat(" ", start) + piece)
	}
	return b.String()
}

// hanging is how far the later parts of a line are indented, unless it is a row of a table.
const hanging = 2

var columnGap = regexp.MustCompile(` {2,}`)

// margin returns the first columns of a table's row, as far as they leave room for text, and the indentation of the line's later parts.
func margin(line string, width int) (head string, indent int) {
	labels := line
	if i := strings.IndexAny(line, "`'\""); i >= 0 {
		labels = line[:i]
	}
	for _, gap := range columnGap.FindAllStringIndex(labels, -1) {
		if length(line[:gap[1]]) <= width*3/5 {
			head = line[:gap[1]]
		}
	}
	return head, max(hanging, length(head))
}

var color = regexp.MustCompile("\x1b\\[[0-9;]*m")

func length(text string) int { return utf8.RuneCountInString(color.ReplaceAllString(text, "")) }
