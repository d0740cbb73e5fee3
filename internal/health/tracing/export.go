package tracing

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/walferry/walferry/internal/lib/retryafter"
)

const (
	firstPause   = time.Second // between attempts with one batch
	longestPause = 30 * time.Second
	logEvery     = time.Minute
)

// exporter is the goroutine that empties the queue. It holds one batch at a time.
type exporter struct {
	*Tracer
	client *http.Client
	zip    *gzip.Writer
	scope  message // of the last batch, for its memory
	logged time.Time
	reason error // why the collector last took no spans
}

// deliver takes a batch from the queue, and sends it until the collector has taken or refused it.
func (e *exporter) deliver(ctx context.Context) {
	batch := make([]*Span, min(len(e.queue), e.settings.batch))
	spans := int64(0)
	for i := range batch {
		batch[i] = <-e.queue
		spans += batch[i].count()
	}
	if ctx.Err() != nil {
		e.dropped.Add(spans)
		return
	}
	body := e.compress(e.encode(batch))
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		again, err := e.post(ctx, body, spans)
		e.failing.Store(err != nil)
		if err == nil {
			return
		}
		if ctx.Err() == nil {
			e.reason = err
		}
		if again && ctx.Err() == nil {
			e.report(false)
			select {
			case <-time.After(max(pause, retryafter.Of(err))):
				continue
			case <-e.closing:
			}
		}
		e.dropped.Add(spans)
		return
	}
}

func (e *exporter) compress(body []byte) []byte {
	if !e.settings.gzip {
		return body
	}
	var zipped bytes.Buffer
	if e.zip == nil {
		e.zip = gzip.NewWriter(nil)
	}
	e.zip.Reset(&zipped)
	_, _ = e.zip.Write(body) // a Buffer has no errors
	_ = e.zip.Close()
	return zipped.Bytes()
}

// post sends one request with so many spans, and counts those that an accepted one loses.
// again says whether OTLP allows sending it again after that error.
func (e *exporter) post(ctx context.Context, body []byte, spans int64) (again bool, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, e.settings.endpoint.String(), bytes.NewReader(body))
	if err != nil {
		return false, withoutURL(err)
	}
	request.Header = e.settings.headers.Clone()
	answer, err := e.client.Do(request)
	if err != nil {
		return true, withoutURL(err)
	}
	defer answer.Body.Close()
	content, err := io.ReadAll(io.LimitReader(answer.Body, 64<<10)) // also so that the connection can be used again
	if answer.StatusCode/100 == 2 {
		rejected, malformed := rejectedSpans(answer.Header.Get("Content-Type"), content)
		if err == nil && rejected > 0 {
			e.dropped.Add(int64(min(rejected, uint64(spans))))
			e.reason = errRejected
		}
		return false, cmp.Or(err, malformed)
	}
	temporary := []int{http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}
	return slices.Contains(temporary, answer.StatusCode), fmt.Errorf("HTTP status %d", answer.StatusCode)
}

func withoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err
	}
	return err
}

// report logs what has gone wrong since the last report, at most once in logEvery, and at the end.
func (e *exporter) report(last bool) {
	nothingWrong := e.reason == nil && e.dropped.Load() == 0
	tooSoon := !last && time.Since(e.logged) < logEvery
	if nothingWrong || tooSoon {
		return
	}
	line := e.log.Load().Warn().Str("collector", e.settings.endpoint.Host).Int64("dropped_spans", e.dropped.Swap(0))
	switch {
	case errors.Is(e.reason, errRejected):
		line.Err(e.reason).Msg("the collector does not take all spans; events are not affected")
	case e.reason != nil:
		line.Err(e.reason).
			Str("hint", "OTEL_EXPORTER_OTLP_ENDPOINT must be the collector's port for OTLP over HTTP, usually 4318; check OTEL_EXPORTER_OTLP_HEADERS too").
			Msg("the collector does not take spans; events are not affected")
	default:
		line.Str("hint", "sample fewer traces, or raise OTEL_BSP_MAX_QUEUE_SIZE").Msg("the collector is too slow for the spans; events are not affected")
	}
	e.logged = time.Now()
	e.reason = nil
}
