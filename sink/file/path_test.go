package file

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

// openWithAnEvent returns a Sink that has written the event "before" to a file in a directory of its own.
func openWithAnEvent(t *testing.T) (s *Sink, path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "events.ndjson")
	routes := route.Config{MaxRecord: 1 << 10, Sources: []route.Source{{Topic: route.MustTemplate("orders")}}}
	s, err := Open(path, sink.Config{MaxBuffered: 1 << 10, Route: routes})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	if err := deliver(t, s, "before"); err != nil {
		t.Fatal(err)
	}
	return s, path
}

// deliver publishes an event, and returns its outcome.
func deliver(t *testing.T, s *Sink, id string) error {
	t.Helper()
	outcome := make(chan error, 1)
	if err := s.Publish(t.Context(), &decode.Event{ID: []byte(id)}, time.Now(), func(err error) { outcome <- err }); err != nil {
		return err
	}
	return <-outcome
}

func TestEventsGoToTheFileThatHasThePathNow(t *testing.T) {
	for name, change := range map[string]func(path string) error{
		"deleted":   os.Remove,
		"renamed":   func(path string) error { return os.Rename(path, path+".1") },
		"truncated": func(path string) error { return os.Truncate(path, 0) },
		"replaced": func(path string) error {
			return errors.Join(os.WriteFile(path+".new", nil, 0o600), os.Rename(path+".new", path))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, path := openWithAnEvent(t)
			if err := errors.Join(change(path), deliver(t, s, "after")); err != nil {
				t.Fatal(err)
			}
			got, err := os.ReadFile(path)
			if want := `{"topic":"orders","headers":{"id":"after"},"value":null}` + "\n"; string(got) != want {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
			if _, err := Open(path, sink.Config{}); !errors.Is(err, syscall.EWOULDBLOCK) {
				t.Errorf("a second writer got %v, want the file to be locked", err)
			}
		})
	}
}

func TestAnEventFailsIfTheDirectoryIsDeleted(t *testing.T) {
	s, path := openWithAnEvent(t)
	if err := os.RemoveAll(filepath.Dir(path)); err != nil {
		t.Fatal(err)
	}
	err := deliver(t, s, "after")
	_, hint, _ := Classify(err)
	if !errors.Is(err, fs.ErrNotExist) || !strings.Contains(hint, "a directory that exists") {
		t.Errorf("got %v with the hint %q, want a missing directory", err, hint)
	}
}
