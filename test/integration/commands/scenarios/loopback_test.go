package scenarios

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// The broker loopback shows what a new broker takes: its folder, its configuration and one row. It is in testdata, and gets a binary of its own.
func init() {
	allBrokers = append(allBrokers, broker{name: "loopback", start: startListener, partitions: true})
}

// loopbackFiles are the new files: their place in the repository, and in testdata/loopback.
var loopbackFiles = map[string]string{
	"sink/loopback/loopback.go":   "broker/loopback.go",
	"internal/config/loopback.go": "config/loopback.go",
}

// An insertion adds a line to a file, after the only line that ends with a text.
type insertion struct{ after, line string }

// loopbackEdits are all changes to existing files.
var loopbackEdits = map[string][]insertion{
	"internal/config/sink.go": {
		{"type Sink struct {", "Loopback Loopback `yaml:\"loopback\"`"},
		{"return []destination{", `{"sink.loopback", "the listener", s.Loopback.IsSet(), func(*document) sinkRules { return noRules{} }, illegalShortText},`},
	},
	"internal/wiring/brokers.go": {
		{"import (", `"github.com/walferry/walferry/sink/loopback"`},
		{"return []brokerKind{", `{"loopback", func(o opening) broker.Broker { return loopback.Broker{Config: o.settings.Sink.Loopback} },
			stateInPostgres, loopback.Broker{}.Classify, func(error) bool { return false }},`},
	},
}

var loopbackBinary = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "walferry-overlay-")
	if err != nil {
		return "", err
	}
	site.AtExit(func() error { return os.RemoveAll(dir) })
	overlay, err := writeOverlay(dir)
	if err != nil {
		return "", err
	}
	return site.Build(context.Background(), "-overlay", overlay)
})

// writeOverlay writes the edited files into dir, and returns the file for `go build -overlay`. Its relative paths start at the repository's root.
func writeOverlay(dir string) (string, error) {
	replace := map[string]string{}
	for path, source := range loopbackFiles {
		replace[path] = filepath.Join("test/integration/commands/scenarios/testdata/loopback", source)
	}
	for path, insertions := range loopbackEdits {
		original, err := os.ReadFile(repo.Path(path))
		if err != nil {
			return "", err
		}
		text := string(original)
		for _, i := range insertions {
			if n := strings.Count(text, i.after+"\n"); n != 1 {
				return "", fmt.Errorf("%s has %d lines that end with %q, want 1: update loopbackEdits", path, n, i.after)
			}
			text = strings.Replace(text, i.after+"\n", i.after+"\n"+i.line+"\n", 1)
		}
		replace[path] = filepath.Join(dir, filepath.Base(path))
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, text, 0o600)
}

// listener is the server of the broker loopback. It implements site.Broker.
type listener struct {
	url string

	mu       sync.Mutex
	messages []site.Message
}

func startListener(s *site.Site) site.Broker {
	binary, err := loopbackBinary()
	s.Check(err)
	l := &listener{}
	server := httptest.NewServer(l)
	s.T.Cleanup(server.Close)
	s.Binary, l.url = binary, server.URL
	return l
}

func (l *listener) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var event struct {
		Topic   string            `json:"topic"`
		Key     []byte            `json:"key"`
		Value   []byte            `json:"value"`
		Headers map[string][]byte `json:"headers"`
	}
	if err := json.NewDecoder(r.Body).Decode(&event); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	m := site.Message{Topic: event.Topic, Key: string(event.Key), Value: string(event.Value), Headers: map[string]string{}}
	for name, value := range event.Headers {
		m.Headers[name] = string(value)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.messages = append(l.messages, m)
	w.WriteHeader(http.StatusNoContent)
}

func (l *listener) Keys() site.Keys {
	return site.Keys{Sink: "loopback: {url: '" + l.url + "'}", Top: "state: {store: postgres}"}
}

func (*listener) Address() string { return "" }

func (*listener) Listen() {}

func (l *listener) Messages() []site.Message {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.messages)
}
