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
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

// A process that was killed leaves the beginning of a line. Open removes it, but never something that walferry has not written.
func TestOpenRemovesAnIncompleteLine(t *testing.T) {
	const whole = `{"position":"7000/1/0/1000/2"}` + "\n"
	for _, test := range []struct{ name, content, want string }{
		{"empty", "", ""},
		{"complete", whole + whole, whole + whole},
		{"first byte", whole + "{", whole},
		{"only an incomplete line", whole[:20], ""},
		{"longer than what is read together", whole + whole[:20] + strings.Repeat("x", 200<<10), whole},
		{"a row from its table", whole + `{"topic":"orders","ke`, whole},
		{"a row with its commit time", whole + `{"commi`, whole},
		{"after a row from its table", `{"topic":"orders"}` + "\n{", `{"topic":"orders"}` + "\n"},
		{"not ours", "dsn: secret\nslot: walferry", "refused"},
		{"not ours, nor a line", "{}", "refused"},
	} {
		t.Run(test.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "events.ndjson")
			if err := os.WriteFile(path, []byte(test.content), 0o600); err != nil {
				t.Fatal(err)
			}
			s, err := Open(path, sink.Config{})
			if test.want == "refused" {
				if _, ok := errors.AsType[*hint.Error](err); !ok {
					t.Errorf("Open: %v, want an error with a hint", err)
				}
				test.want = test.content
			} else if err != nil {
				t.Fatal(err)
			} else {
				s.Close()
			}
			if got, err := os.ReadFile(path); err != nil || string(got) != test.want {
				t.Errorf("%v: the file has %d bytes, want %q", err, len(got), test.want)
			}
		})
	}
}

// Standard output may be a file that cannot be repaired.
func TestNewEndsAnIncompleteLine(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "events.ndjson"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	cfg := sink.Config{MaxBuffered: 1 << 10, Route: route.Config{MaxRecord: 1 << 10, Sources: []route.Source{{Topic: route.MustTemplate("orders")}}}}
	for range 2 {
		s := New(f, cfg)
		if err := s.Publish(t.Context(), &decode.Event{}, time.Now(), func(error) {}); err != nil {
			t.Fatal(err)
		}
		s.Close()
		if _, err := f.WriteString(`{"incompl`); err != nil {
			t.Fatal(err)
		}
	}
	const event = `{"topic":"orders","headers":{"id":""},"value":null}` + "\n"
	if got, err := os.ReadFile(f.Name()); err != nil || string(got) != event+`{"incompl`+"\n"+event+`{"incompl` {
		t.Errorf("%v: the file has %q", err, got)
	}
}

func TestErrorsHaveAClass(t *testing.T) {
	path := filepath.Join(t.TempDir(), "events.ndjson")
	s, err := Open(path, sink.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	_, locked := Open(path, sink.Config{})
	_, missing := Open(filepath.Join(path, "no", "directory"), sink.Config{})
	for _, test := range []struct {
		err   error
		cause error
		class sink.Class
	}{
		{locked, syscall.EWOULDBLOCK, sink.Retry},
		{missing, syscall.ENOTDIR, sink.Fatal},
		{&Error{&fs.PathError{Op: "write", Path: path, Err: syscall.ENOSPC}}, syscall.ENOSPC, sink.Retry},
	} {
		class, _, ok := Classify(test.err)
		if !ok || class != test.class || !errors.Is(test.err, test.cause) || !strings.Contains(test.err.Error(), path) {
			t.Errorf("%v is %s, want %s", test.err, class, test.class)
		}
	}
	if _, _, ok := Classify(syscall.ENOSPC); ok {
		t.Error("an error of something else has a class")
	}
}
