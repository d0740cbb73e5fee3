package main

import (
	"io"
	"os"
	"sync"
)

// liveLine is a status line at the bottom of a terminal. It is redrawn while a command runs, and other output appears above it.
type liveLine struct {
	terminal io.Writer // nil if there is no terminal; the status line is then not drawn
	mu       sync.Mutex
	text     string
}

// newLiveLine returns a status line that is drawn on standard error, because standard output carries the command's results.
func newLiveLine() *liveLine {
	if !isTerminal(os.Stderr) {
		return &liveLine{}
	}
	return &liveLine{terminal: os.Stderr}
}

// set replaces the content of the status line. An empty string removes the line.
func (l *liveLine) set(text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if text != l.text {
		l.clear()
		l.text = text
		l.draw()
	}
}

// eraseLine is the escape sequence that clears the terminal's current row.
const eraseLine = "\r\x1b[K"

func (l *liveLine) clear() {
	if l.text != "" && l.terminal != nil {
		printf(l.terminal, eraseLine)
	}
}

// draw prints the status line with line wrapping turned off, because the clear method erases only one row of the terminal.
func (l *liveLine) draw() {
	if l.text != "" && l.terminal != nil {
		printf(l.terminal, "\x1b[?7l%s\x1b[?7h", l.text)
	}
}

// above wraps w so that its output appears above the terminal's status line. Each Write must end with a newline.
func (l *liveLine) above(w io.Writer) io.Writer { return &aboveLine{l, w} }

type aboveLine struct {
	line *liveLine
	w    io.Writer
}

// Write implements io.Writer.
func (a *aboveLine) Write(p []byte) (int, error) {
	a.line.mu.Lock()
	defer a.line.mu.Unlock()
	a.line.clear()
	defer a.line.draw()
	return a.w.Write(p)
}
