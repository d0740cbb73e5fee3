package main

import (
	"bufio"
	"io"
	"sync"
	"time"
)

// maxLineDelay is how long a line may wait for others. Nobody notices that on a terminal.
const maxLineDelay = 10 * time.Millisecond

// lineBuffer joins lines into fewer system calls. It never divides what one Write has got, so a
// process that is killed leaves whole lines. After an error, each call returns that error.
type lineBuffer struct {
	mu     sync.Mutex
	w      *bufio.Writer
	timer  *time.Timer
	failed func()
}

// newLineBuffer returns a buffer for w. Call Flush after the last line. failed is called if Flush
// fails, because no further line may come that would return the error.
func newLineBuffer(w io.Writer, failed func()) *lineBuffer {
	b := &lineBuffer{w: bufio.NewWriterSize(w, 64<<10), failed: failed}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.timer = time.AfterFunc(maxLineDelay, func() { _ = b.Flush() })
	return b
}

// Write implements io.Writer.
func (b *lineBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(line) > b.w.Available() {
		_ = b.w.Flush() // Write returns the error again
	}
	if b.w.Buffered() == 0 {
		b.timer.Reset(maxLineDelay)
	}
	return b.w.Write(line)
}

// Flush writes the lines that wait.
func (b *lineBuffer) Flush() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.timer.Stop()
	err := b.w.Flush()
	if err != nil {
		b.failed()
	}
	return err
}
