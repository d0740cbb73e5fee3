package sequences

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"

	"github.com/walferry/walferry/internal/testkit/receiver"
)

// endpoint is a receiver of webhooks, which fails some requests. walferry's state is in Postgres.
type endpoint struct {
	receiver.Receiver
	url         string
	batch, seen int
}

// endpoints returns the constructor of endpoints with that size of batches.
func endpoints(batch int) func(*world) broker {
	return func(w *world) broker {
		e := &endpoint{batch: batch}
		var failed sync.Map // each event fails at most once, so that no command gives up
		e.SetJudge(func(_ http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
			if n := events[0].Headers["n"]; strings.HasSuffix(n, "7") && len(n) < 3 {
				if _, before := failed.Swap(n, true); !before {
					return http.StatusInternalServerError
				}
			}
			return http.StatusOK
		})
		server := httptest.NewServer(e)
		e.url, w.cleanups = server.URL, append(w.cleanups, server.Close)
		return e
	}
}

func (*endpoint) shared() bool   { return true }
func (*endpoint) readable() bool { return false }

func (*endpoint) supports(o option) bool {
	return o != exactlyOnce && o != compacted && o != twoPartitions
}

func (e *endpoint) configure(config object) {
	config["sink"].(object)["webhook"] = object{"url": e.url, "secret": receiver.Secret, "batch": e.batch}
}

func (e *endpoint) read() (messages []message) {
	for _, ev := range e.Events()[e.seen:] {
		value := either(ev.Value == nil, nil, new(string(ev.Value)))
		messages = append(messages, message{Topic: ev.Topic, Key: string(ev.Key), Headers: ev.Headers, Value: value})
	}
	e.seen += len(messages)
	return messages
}
