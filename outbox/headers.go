package outbox

import (
	"context"
	"maps"
)

type headersKey struct{}

// WithHeaders returns a context whose events get these headers. They win over those of [Config.FromContext], and replace those of an
// earlier WithHeaders. What is not in [Config.Headers] is ignored.
func WithHeaders(ctx context.Context, headers map[string]string) context.Context {
	return context.WithValue(ctx, headersKey{}, headers)
}

// Headers returns the headers that an event would get from ctx, such as its trace. Store them with work that continues later, and give
// them to [WithHeaders] then.
func (w *Writer) Headers(ctx context.Context) map[string]string {
	inherited, headers := w.inherited(ctx), map[string]string{}
	for _, name := range w.cfg.Headers {
		if value, ok := inherited[name]; ok {
			headers[name] = value
		}
	}
	return headers
}

// inherited returns all headers of a context. The caller must not change them.
func (w *Writer) inherited(ctx context.Context) map[string]string {
	stored, _ := ctx.Value(headersKey{}).(map[string]string)
	if w.cfg.FromContext == nil {
		return stored
	}
	if len(stored) == 0 {
		return w.cfg.FromContext(ctx)
	}
	all := map[string]string{}
	maps.Copy(all, w.cfg.FromContext(ctx))
	maps.Copy(all, stored)
	return all
}
