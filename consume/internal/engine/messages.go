package engine

import (
	"bytes"
	"context"
	"maps"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/internal/scope"
	"github.com/walferry/walferry/consume/subscribe"
)

// Handlers has the handler of a consumer whose records contain an [event.Message].
type Handlers struct {
	Broker string // its name for hooks
	One    subscribe.Handler
	Batch  subscribe.BatchHandler // instead of One
}

// CallWithMessages does the work of [Source.Call]. The handler gets copies of the messages.
func CallWithMessages[R any](cfg *Config, h Handlers, call *Call[R], message func(R) event.Message) error {
	ctx := call.Ctx
	messages := make([]event.Message, len(call.Items))
	for i, it := range call.Items {
		m := message(it.Record)
		m.Key = bytes.Clone(m.Key)
		m.Value = bytes.Clone(m.Value)
		m.Headers = maps.Clone(m.Headers)
		messages[i] = m
	}
	if call.Scope != nil {
		about := subscribe.Call{Broker: h.Broker, Group: cfg.Group, Messages: messages, Offset: call.Items[0].offset}
		var hooks []scope.Hook
		for _, hook := range cfg.Hooks {
			if hook.Call != nil {
				hooks = append(hooks, func(ctx context.Context) (context.Context, func(error)) { return hook.Call(ctx, about) })
			}
		}
		ctx = call.Scope.Begin(ctx, hooks)
	}
	if h.Batch != nil {
		return h.Batch(ctx, messages)
	}
	return h.One(ctx, messages[0])
}
