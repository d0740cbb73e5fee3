package file

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/sinktest"
)

func TestConformance(t *testing.T) {
	sinktest.Run(t, sinktest.Features{TotalOrder: true, FakeTime: true}, func(t *testing.T) sinktest.Destination {
		return &disk{path: filepath.Join(t.TempDir(), "events.ndjson")}
	})
}

// disk injects faults into a file. What was not synced it forgets.
type disk struct {
	path string
	lose atomic.Bool // the result of the next fsync

	mu     sync.Mutex // guards the following
	paused chan struct{}
	full   string // the topic whose events do not fit
	synced int64  // size of the file
}

func (d *disk) Open(t *testing.T, cfg sink.Config) sink.Sink {
	t.Helper()
	f, err := open(d.path)
	for errors.Is(err, syscall.EWOULDBLOCK) { // the last write of the sink before this one
		<-time.After(time.Millisecond)
		f, err = open(d.path)
	}
	if err != nil {
		t.Fatal(err)
	}
	return start(output{writer{d, f}, func() error { return d.sync(f) }, f.Close}, cfg)
}

type writer struct {
	*disk
	file *os.File
}

func (w writer) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.full != "" && bytes.Contains(b, []byte(w.full)) {
		n, _ := w.file.Write(b[:len(b)/2])
		return n, syscall.ENOSPC
	}
	return w.file.Write(b)
}

func (d *disk) sync(f *os.File) error {
	d.mu.Lock()
	paused := d.paused
	d.mu.Unlock()
	if paused != nil {
		<-paused
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	info, err := f.Stat()
	if err == nil {
		d.synced = info.Size()
	}
	if d.lose.CompareAndSwap(true, false) {
		return syscall.EIO
	}
	return err
}

func (d *disk) Stored(t *testing.T, topic string) (stored []route.Message) {
	t.Helper()
	content, err := os.ReadFile(d.path)
	if err != nil {
		t.Fatal(err)
	}
	for l := range bytes.Lines(content[:min(len(content), int(d.synced))]) {
		if m := parse(t, l); m.Topic == topic {
			stored = append(stored, m)
		}
	}
	return stored
}

// parse returns the message that a line was made of.
func parse(t *testing.T, b []byte) route.Message {
	t.Helper()
	var l line
	if err := json.Unmarshal(b, &l); err != nil {
		t.Fatalf("line %q: %v", b, err)
	}
	m := route.Message{Topic: l.Topic, Key: l.KeyBase64, Value: l.ValueBase64, Headers: []route.Header{{Key: "walferry-position", Value: []byte(l.Position)}}}
	if l.Key != nil {
		m.Key = []byte(*l.Key)
	}
	if l.Value != nil {
		m.Value = []byte(*l.Value)
	}
	for key, value := range l.Headers {
		m.Headers = append(m.Headers, route.Header{Key: key, Value: []byte(value)})
	}
	return m
}

func (d *disk) Pause() (resume func()) {
	paused := make(chan struct{})
	d.mu.Lock()
	defer d.mu.Unlock()
	d.paused = paused
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.paused = nil
		close(paused)
	}
}

func (d *disk) LoseAnswer() (lost func() bool) {
	d.lose.Store(true)
	return func() bool { return !d.lose.Load() }
}

func (d *disk) Reject(_ *testing.T, topic string) error {
	d.full = topic
	return syscall.ENOSPC
}
