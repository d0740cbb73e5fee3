package services

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/webhook"
	"github.com/walferry/walferry/inbox"
)

// The answer to the first request is lost, so the inbox has to skip its events.
func TestWebhooksOfEachFormatReachTheHandlersOnce(t *testing.T) {
	t.Parallel()
	for _, batch := range []int{1, 10} {
		db, all := newDatabase(t, newest, ""), trips()
		pool := newInbox(t, db)
		sources, writers := createTrips(t, db, all)
		var mu sync.Mutex
		seen, handlers := map[string][]string{}, map[string]subscribe.Handler{}
		note := func(e event.Event, line string) error {
			mu.Lock()
			defer mu.Unlock()
			seen[e.Topic] = append(seen[e.Topic], fmt.Sprintf("%s %s %s", e.ID, e.Key, line))
			return nil
		}
		for name, c := range all {
			router := &subscribe.Router{
				Reader:    event.Reader{Format: c.format},
				Tombstone: func(_ context.Context, e event.Event) error { return note(e, "is gone") },
				Resolve:   func(context.Context, event.ClaimCheck) ([]byte, error) { return c.events()[2].Payload, nil },
			}
			router.On("OrderPlaced", c.typed(func(e event.Event, total int64) error {
				return note(e, fmt.Sprintf("%s v%s %d %v", e.Type, e.Version, total, time.Since(e.Time).Abs() < time.Hour))
			}), "2")
			handlers[db.name+"."+name] = subscribe.WithInbox(inbox.Inbox{}.For(pool, name), func(ctx context.Context, _ pgx.Tx, m event.Message) error {
				return router.Handle(ctx, m)
			})
		}
		secret := "whsec_" + strings.Repeat("A", 32)
		handler, err := webhook.New(webhook.Config{Secret: secret}, func(ctx context.Context, m event.Message) error { return handlers[m.Topic](ctx, m) })
		must(t, err)
		var lose sync.Once
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			handler.ServeHTTP(w, r)
			lose.Do(func() { panic(http.ErrAbortHandler) })
		}))
		t.Cleanup(server.Close)
		bridge := db.initWith(sources, fmt.Sprintf("sink: {webhook: {url: '%s', secret: %s, batch: %d}, max_record: 16KiB, schema_registry: {url: '%s'}}",
			server.URL, secret, batch, registry(t)))
		for name, c := range all {
			must(t, db.write(writers[name], c.events()...))
		}
		bridge.publish()
		server.Close()
		checkTrips(t, db, all, seen)
	}
}
