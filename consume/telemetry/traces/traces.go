// Package traces is [oteltraces] for the package [consume]. It links the client of Kafka.
package traces

import (
	"context"

	"go.opentelemetry.io/otel/trace"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/kafka"
	"github.com/walferry/walferry/consume/telemetry/oteltraces"
)

// Headers is [oteltraces.Headers].
func Headers(ctx context.Context) map[string]string { return oteltraces.Headers(ctx) }

// Continue is [oteltraces.Continue].
func Continue(ctx context.Context, headers map[string]string) context.Context {
	return oteltraces.Continue(ctx, headers)
}

// Hooks is [oteltraces.Hooks] for consume.Config.Hooks.
func Hooks(provider trace.TracerProvider) consume.Hooks {
	return kafka.Hooks(oteltraces.Hooks(provider))
}
