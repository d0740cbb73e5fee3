package service

import (
	"context"
	"fmt"
	"io"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/stdout/stdouttrace"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/walferry/walferry/consume/telemetry/oteltraces"
)

// traceparent names the W3C trace context in HTTP headers, in the outbox table and in the headers of messages.
const traceparent = "traceparent"

// ExportTraces writes the spans of this process to w, one JSON object on each line. It does not batch them, so a kill loses no finished span.
func ExportTraces(w io.Writer, more ...sdktrace.TracerProviderOption) error {
	exporter, err := stdouttrace.New(stdouttrace.WithWriter(w))
	if err != nil {
		return fmt.Errorf("export traces: %w", err)
	}
	otel.SetTracerProvider(sdktrace.NewTracerProvider(append(more, sdktrace.WithSyncer(exporter))...))
	return nil
}

// Traceparent returns the trace context of ctx as text. Rows store it, so that a repair can continue the trace.
func Traceparent(ctx context.Context) string { return oteltraces.Headers(ctx)[traceparent] }

// WithTraceparent returns a context that continues the trace.
func WithTraceparent(ctx context.Context, value string) context.Context {
	return oteltraces.Continue(ctx, map[string]string{traceparent: value})
}
