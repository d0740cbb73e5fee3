package saga

import (
	"context"
	"fmt"
	"runtime/debug"

	"github.com/walferry/walferry/outbox"
)

// watchedError is the error of a handler that the consumer will try again. The consumers of the module consume call its method GivenUp
// until it succeeds, before they make a dead letter instead. Other consumers do not, and the step's Timeout then applies.
type watchedError struct {
	error
	headers map[string]string // of the handler's context, such as its trace
	report  func(ctx context.Context, reason string) error
}

func (e watchedError) Unwrap() error { return e.error }

func (e watchedError) GivenUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(outbox.WithHeaders(ctx, e.headers), fireTimeout)
	defer cancel()
	return explain("report a message that is given up", e.report(ctx, clip(e.Error())))
}

// watch runs the work of a handler, and lets the consumer call report if it gives up the message after that error or panic. A permanent
// error is not watched: the handler passes it to reportPermanent.
func (e *Engine) watch(ctx context.Context, work func() error, report func(ctx context.Context, reason string) error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
		}
		if err != nil && !isDeadLetter(err) {
			err = watchedError{error: err, headers: e.cfg.Outbox.Headers(ctx), report: report}
		}
	}()
	return work()
}

// reportPermanent returns the permanent error cause once report has told the saga. If that fails, the consumer tries the message again, and
// cannot give it up without the report.
func (e *Engine) reportPermanent(ctx context.Context, cause error, report func(context.Context) error) error {
	failure := report(ctx)
	if failure == nil {
		return cause
	}
	again := func(ctx context.Context, _ string) error { return report(ctx) }
	return watchedError{error: failure, headers: e.cfg.Outbox.Headers(ctx), report: again}
}
