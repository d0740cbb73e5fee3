package lock

import (
	"errors"
	"sync"
)

// ErrStale says that the lease has ended. Take the lock again, and start with reading.
var ErrStale = errors.New("the lock has another holder by now")

// Document stands for the resource, such as a file server or a device. It checks the token in one step with each access. A real one must
// store the highest token as durably as its data.
type Document struct {
	mu      sync.Mutex
	highest int64
	text    string
}

// Read returns the text. It takes the token too: otherwise an old holder could write between the read and the write of the new one.
func (d *Document) Read(token int64) (text string, err error) {
	err = d.fence(token, func() { text = d.text })
	return text, err
}

// Write replaces the text.
func (d *Document) Write(token int64, text string) error {
	return d.fence(token, func() { d.text = text })
}

func (d *Document) fence(token int64, access func()) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if token < d.highest {
		return ErrStale
	}
	d.highest = token
	access()
	return nil
}
