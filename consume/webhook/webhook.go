// Package webhook receives the events that walferry posts to an HTTP endpoint. It verifies their signature, and gives them to the same handlers
// as the consumer of a broker does:
//
//	handler, err := webhook.New(webhook.Config{Secret: os.Getenv("WEBHOOK_SECRET")}, router.Handle)
//	http.Handle("/events", handler)
//
// walferry keeps the order, repeats requests and stores dead letters. The result of the handler tells it what to do:
//
//   - nil: 204, the event is delivered.
//   - [subscribe.Permanent]: 422, the event is refused.
//   - [subscribe.Unavailable]: 503, all events wait.
//   - Any other error, and a panic: 500, the event is sent again, and only its key waits.
//
// [subscribe.RetryAfter] sets the length of a wait. An event may come twice, also while a request that has timed out is still being handled:
// use [subscribe.Once] or [subscribe.WithInbox]. The signature covers the body, but not topic, key and headers, so use TLS.
package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/internal/scope"
	"github.com/walferry/walferry/consume/subscribe"
)

// Config says which requests are accepted.
type Config struct {
	// Secret is that of the endpoint in walferry's configuration. During a rotation it has several, separated by white space.
	Secret string
	// MaxBody limits a request, in bytes. A larger one is refused with 413. Default: 8 MiB.
	MaxBody int64
	// Log gets the errors of the handler, and each type of event that a router skips. Default: slog.Default().
	Log *slog.Logger
}

// maxSkipped limits the types of skipped events that are logged.
const maxSkipped = 1000

type receiver struct {
	Config
	keys   [][]byte
	handle subscribe.Handler

	mu      sync.Mutex
	skipped map[string]bool
}

// New returns the HTTP handler of an endpoint. It gives the events of a batch to handle one after another, up to the first error.
func New(cfg Config, handle subscribe.Handler) (http.Handler, error) {
	keys, err := parseSecrets(cfg.Secret)
	switch {
	case err != nil:
		return nil, err
	case handle == nil:
		return nil, errors.New("webhook: the handler is nil")
	case cfg.MaxBody < 0:
		return nil, errors.New("webhook: Config.MaxBody is negative")
	}
	cfg.MaxBody, cfg.Log = cmp.Or(cfg.MaxBody, 8<<20), cmp.Or(cfg.Log, slog.Default())
	return &receiver{Config: cfg, keys: keys, handle: handle, skipped: map[string]bool{}}, nil
}

func (rc *receiver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		w.WriteHeader(http.StatusMethodNotAllowed)
		return
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, rc.MaxBody))
	switch _, tooLarge := errors.AsType[*http.MaxBytesError](err); {
	case tooLarge:
		w.WriteHeader(http.StatusRequestEntityTooLarge)
	case err != nil: // 400 would refuse the event
		w.WriteHeader(http.StatusRequestTimeout)
	case !verify(rc.keys, r.Header, body, time.Now()):
		http.Error(w, "the signature is wrong, or its time is more than five minutes off", http.StatusUnauthorized)
	default:
		answer(w, rc.receive(scope.WithSkipped(r.Context(), rc.logSkipped), r.Header, body))
	}
}

// receive handles the events of a verified request.
func (rc *receiver) receive(ctx context.Context, header http.Header, body []byte) error {
	deliveries, err := parse(header, body)
	if err != nil { // walferry has signed it, so something in between has changed its headers
		rc.Log.ErrorContext(ctx, "webhook: a request cannot be read", "error", err)
		return subscribe.Unavailable(err)
	}
	for _, d := range deliveries {
		if strings.HasPrefix(d.id, "test_") { // from `walferry doctor --send-test-event`
			continue
		}
		if err := rc.call(ctx, d.message); err != nil {
			rc.Log.WarnContext(ctx, "webhook: the handler has failed", "topic", d.message.Topic, "webhook_id", d.id, "error", err)
			return err
		}
	}
	return nil
}

func (rc *receiver) call(ctx context.Context, m event.Message) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("panic: %v\n%s", value, debug.Stack())
		}
	}()
	return rc.handle(ctx, m)
}

// answer does not repeat the error, which may have data of the service.
func answer(w http.ResponseWriter, err error) {
	if delay, ok := subscribe.Delay(err); ok && delay > 0 {
		w.Header().Set("Retry-After", strconv.FormatFloat(math.Ceil(delay.Seconds()), 'f', 0, 64))
	}
	switch {
	case err == nil:
		w.WriteHeader(http.StatusNoContent)
	case subscribe.IsUnavailable(err):
		w.WriteHeader(http.StatusServiceUnavailable)
	case subscribe.IsPermanent(err):
		w.WriteHeader(http.StatusUnprocessableEntity)
	default:
		w.WriteHeader(http.StatusInternalServerError)
	}
}

func (rc *receiver) logSkipped(ctx context.Context, topic, eventType string) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if !rc.skipped[eventType] && len(rc.skipped) < maxSkipped {
		rc.skipped[eventType] = true
		rc.Log.InfoContext(ctx, "webhook: events of this type have no handler, and are skipped", "topic", topic, "type", eventType)
	}
}
