package sequences

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// A broker is where the events of one world go.
type broker interface {
	supports(option) bool
	// readable reports whether walferry can read its records back.
	readable() bool
	// shared reports whether a command can publish while the bridge runs.
	shared() bool
	// configure adds its keys to the configuration.
	configure(config object)
	// read returns what a consumer gets since the last call.
	read() []message
}

// A compactor is a broker that supports the option compacted. It removes no record until compact is called.
type compactor interface{ compact() }

// A batcher is a broker that gets batches if a transaction has so many rows of one key.
type batcher interface{ busyRows() int }

type message struct {
	Topic, Key string
	Headers    map[string]string
	Value      *string
}

func (m message) record() model.Record {
	r := model.Record{Key: m.Key, ID: m.Headers["id"], Value: m.Value, Reference: m.Headers["walferry-claim-check"] != "", Path: model.Stream}
	r.N, _ = strconv.Atoi(m.Headers["n"]) // the model rejects 0
	_, r.Topic, _ = strings.Cut(m.Topic, ".events.")
	switch replay := m.Headers["walferry-replay-id"]; {
	case replay == "dlq-retry":
		r.Path = model.Retry
	case replay != "":
		r.Path = model.Replay
	case m.Headers["walferry-source"] == "table":
		r.Path = model.Table
	}
	return r
}

// keyedByHeader returns a message of a broker that has no keys and no NULL.
func keyedByHeader(topic string, headers map[string]string, body []byte) message {
	return message{Topic: topic, Key: headers["walferry-key"], Headers: headers, Value: either(headers["walferry-tombstone"] == "true", nil, new(string(body)))}
}

// whenNeeded returns a function whose first call starts a server, which runs until the test ends.
func whenNeeded[S io.Closer](t *testing.T, start func() (S, error)) func() (S, error) {
	return sync.OnceValues(func() (S, error) {
		server, err := start()
		if err == nil {
			t.Cleanup(func() { _ = server.Close() })
		}
		return server, err
	})
}

// file is the file sink, with its state in Postgres.
type file struct {
	w      *world
	path   string
	offset int
}

func newFile(w *world) broker { return &file{w: w, path: filepath.Join(w.dir, "events.ndjson")} }

func (*file) shared() bool   { return false }
func (*file) readable() bool { return false }

func (*file) supports(o option) bool {
	return o != exactlyOnce && o != compacted && o != twoPartitions && o != noPositions
}

func (f *file) configure(config object) {
	config["sink"].(object)["file"], config["state"] = f.path, object{"store": "postgres"}
}

func (f *file) read() (messages []message) {
	text, err := os.ReadFile(f.path)
	if !os.IsNotExist(err) {
		f.w.story.check(err)
	}
	end := bytes.LastIndexByte(text, '\n') + 1 // a kill may leave half a line
	if end < f.offset {
		f.w.story.abort(model.Lost, "the file has shrunk from %d to %d bytes", f.offset, end)
	}
	for line := range bytes.Lines(text[f.offset:end]) {
		var m message
		f.w.story.check(json.Unmarshal(line, &m))
		messages = append(messages, m)
	}
	f.offset = end
	return messages
}
