package main

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
)

// progress displays the progress of a long-running command for one database. On a terminal it updates a status line; otherwise it prints a line
// periodically. Calling end stops the updates and removes the status line.
type progress struct {
	line *liveLine
	end  func()

	mu          sync.Mutex // guards the fields below
	database    string
	paused      bool
	stage       string
	began       time.Time // when the current stage of the command began
	done        int64
	first, part float64 // completed fraction of the current stage, from 0 to 1: at its first report, and now
}

// Intervals between progress updates, with and without a terminal.
const (
	showInTerminal = 200 * time.Millisecond
	showElsewhere  = 30 * time.Second
)

func newProgress(database string) *progress { return startProgress(database, newLiveLine(), os.Stderr) }

// startProgress starts a goroutine that displays progress in the terminal's status line. If there is no terminal, it prints lines to out instead.
func startProgress(database string, line *liveLine, out io.Writer) *progress {
	p := &progress{line: line, database: database}
	show, every := line.set, showInTerminal
	if line.terminal == nil {
		show, every = func(text string) { printf(out, "%s\n", text) }, showElsewhere
	}
	tick, ended := time.NewTicker(every), make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-ended:
				return
			case <-tick.C:
				if text := p.text(); text != "" {
					show(text)
				}
			}
		}
	})
	p.end = sync.OnceFunc(func() {
		tick.Stop()
		close(ended)
		wg.Wait()
		line.set("")
	})
	return p
}

// pause removes the progress line until resume is called, so that it does not overwrite a question.
func (p *progress) pause() (resume func()) {
	set := func(paused bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.paused = paused
	}
	set(true)
	p.line.set("")
	return func() { set(false) }
}

// stderr returns standard error, for a log that prints above the progress line.
func (p *progress) stderr() io.Writer { return p.line.above(os.Stderr) }

// say returns a function that prints a message for the user to w, prefixed with the database name.
func (p *progress) say(w io.Writer) func(string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return sayTo(p.line.above(w), p.database)
}

// turnTo removes the progress line, and makes later progress that of a database.
func (p *progress) turnTo(database string) {
	p.mu.Lock()
	p.database = database
	p.stage = ""
	p.mu.Unlock()
	p.line.set("")
}

// show records that done of total items are complete. stage labels the count, such as "rows read". A total of 0 means unknown.
// If done is negative, the stage has no count, and is an activity such as "counting the rows".
func (p *progress) show(stage string, done, total int64) {
	part := 0.0
	if total > 0 {
		part = float64(done) / float64(total)
	}
	p.showPart(stage, done, part)
}

// showPart records the progress of a command's stage: done is the number of items so far, and part is the completed fraction, from 0 to 1.
func (p *progress) showPart(stage string, done int64, part float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if stage != p.stage {
		p.stage, p.began, p.first = stage, time.Now(), part
	}
	p.done, p.part = done, part
}

// text formats the progress line. If no progress has been reported yet, it returns "".
func (p *progress) text() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stage == "" || p.paused {
		return ""
	}
	elapsed := time.Since(p.began)
	if p.done < 0 {
		return fmt.Sprintf("%s: %s, for %s", p.database, p.stage, elapsed.Truncate(time.Second))
	}
	text := fmt.Sprintf("%s: %s %s in %s", p.database, humanize.Comma(p.done), p.stage, elapsed.Truncate(time.Second))
	if p.done == 0 || elapsed < time.Second {
		return text
	}
	text += fmt.Sprintf(", %s/s", humanize.Comma(int64(float64(p.done)/elapsed.Seconds())))
	if p.part > 0 {
		text += fmt.Sprintf(", %.0f%%", 100*p.part)
	}
	if advanced := p.part - p.first; advanced > 0 {
		left := time.Duration(float64(elapsed) * (1 - p.part) / advanced)
		text += fmt.Sprintf(", %s left", left.Round(time.Second))
	}
	return text
}
