package service

import (
	"context"
	"fmt"
	"io"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/stdout/stdouttrace"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

// traceparent names the W3C trace context in HTTP headers, in the outbox table and in Kafka headers.
const traceparent = "traceparent"

// ExportTraces writes the spans of this process to w, one JSON object on each line. It does not batch them, so a kill loses no finished span.
// For a collector, use otlptracehttp and sdktrace.WithBatcher instead.
func ExportTraces(w io.Writer) error {
	exporter, err := stdouttrace.New(stdouttrace.WithWriter(w))
	if err != nil {
		return fmt.Errorf("export traces: %w", err)
	}
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSyncer(exporter)))
	return nil
}

// Traceparent returns the trace context of ctx as text. Rows store it, so that a timer can continue the trace.
func Traceparent(ctx context.Context) string {
	fields := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, fields)
	return fields[traceparent]
}

// WithTraceparent returns a context that continues the trace.
func WithTraceparent(ctx context.Context, value string) context.Context {
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{traceparent: value})
}

// observe starts a span. end finishes it, records the duration, and returns its argument.
func (s *Service) observe(ctx context.Context, name string, kind trace.SpanKind) (_ context.Context, end func(error) error) {
	start := time.Now()
	ctx, span := otel.Tracer("shop").Start(ctx, name, trace.WithSpanKind(kind))
	return ctx, func(err error) error {
		result := "ok"
		if err != nil {
			result = "error"
			span.SetStatus(codes.Error, err.Error())
		}
		span.End()
		s.durations.WithLabelValues(name, result).Observe(time.Since(start).Seconds())
		return err
	}
}
