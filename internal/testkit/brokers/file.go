// Package brokers has a site.Broker for each place that walferry publishes to, and the only code with which tests read those back.
package brokers

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/walferry/walferry/internal/testkit/site"
)

type file struct{ site *site.Site }

// File returns a file in the Site's directory. The state is in Postgres.
func File(s *site.Site) site.Broker { return file{s} }

func (f file) path() string { return filepath.Join(f.site.Dir, "events") }

func (f file) Keys() site.Keys {
	return site.Keys{Sink: "file: '" + f.path() + "'", Top: "state: {store: postgres}"}
}

func (file) Address() string { return "" }

func (file) Listen() {}

func (f file) Messages() (all []site.Message) {
	f.site.T.Helper()
	text, err := os.ReadFile(f.path())
	if !errors.Is(err, fs.ErrNotExist) {
		f.site.Check(err)
	}
	for line := range bytes.Lines(text[:bytes.LastIndexByte(text, '\n')+1]) { // the last line may be unfinished
		var m site.Message
		f.site.Check(json.Unmarshal(line, &m))
		all = append(all, m)
	}
	return all
}
