package site

import "strings"

// ExitBriefly waits for a `walferry init` of a new, healthy database. It must succeed, and print at most ten short lines with one next step.
func (p *Process) ExitBriefly() {
	p.T.Helper()
	const maxLines, maxWords = 10, 20
	p.Exit(0)
	var lines []string
	for line := range strings.Lines(p.Output()) {
		if len(strings.Fields(line)) > maxWords {
			p.T.Errorf("got a line of more than %d words: %s", maxWords, line)
		}
		if !strings.Contains(line, ": waits for ") { // other tests keep the servers busy
			lines = append(lines, line)
		}
	}
	if len(lines) > maxLines || strings.Count(p.Output(), "`walferry ") != 1 {
		p.T.Errorf("got %d lines, want at most %d, with one command:\n%s", len(lines), maxLines, p.Output())
	}
}
