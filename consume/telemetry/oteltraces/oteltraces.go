// Package oteltraces carries an OpenTelemetry trace from the writer of an event to its handler, in the W3C headers traceparent, tracestate and
// baggage. Give [Headers] to outbox.Config.FromContext, and [Hooks] to subscribe.Config.Hooks.
//
// The writer stores the trace in a column of the outbox table:
//
//	outbox.Config{Headers: []string{"traceparent"}, FromContext: oteltraces.Headers}
//
// walferry must publish that column as a header, as docs/guides/records.md describes.
package oteltraces

import (
	"context"
	"maps"
	"strconv"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// Headers returns the trace of ctx as headers.
func Headers(ctx context.Context) map[string]string {
	headers := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, headers)
	propagation.Baggage{}.Inject(ctx, headers)
	return headers
}

// Continue returns a context with the trace of the headers, if they have one.
func Continue(ctx context.Context, headers map[string]string) context.Context {
	ctx = propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier(headers))
	return propagation.Baggage{}.Extract(ctx, propagation.MapCarrier(headers))
}

// Hooks gives each call of a handler a span, which is a child of the writer's. The span of a batch has a link to each writer instead.
// If provider is nil, it is the global one.
func Hooks(provider trace.TracerProvider) subscribe.Hooks {
	if provider == nil {
		provider = otel.GetTracerProvider()
	}
	tracer := provider.Tracer("github.com/walferry/walferry/consume")
	return subscribe.Hooks{Call: func(ctx context.Context, call subscribe.Call) (context.Context, func(error)) {
		first := call.Messages[0]
		ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{}) // a span around Run would collect all records that have no trace
		var links []trace.Link
		if len(call.Messages) == 1 {
			ctx = Continue(ctx, headersOf(first))
		} else {
			for _, m := range call.Messages {
				links = append(links, trace.LinkFromContext(Continue(ctx, headersOf(m))))
			}
		}
		ctx, span := tracer.Start(ctx, "process "+first.Topic,
			trace.WithSpanKind(trace.SpanKindConsumer), trace.WithAttributes(attributesOf(call)...), trace.WithLinks(links...))
		return ctx, func(err error) {
			if err != nil {
				span.SetStatus(codes.Error, err.Error())
			}
			span.End()
		}
	}}
}

// attributesOf follows OpenTelemetry's conventions for messaging.
func attributesOf(call subscribe.Call) []attribute.KeyValue {
	all := []attribute.KeyValue{
		attribute.String("messaging.system", call.Broker),
		attribute.String("messaging.operation.name", "process"),
		attribute.String("messaging.operation.type", "process"),
		attribute.String("messaging.consumer.group.name", call.Group),
		attribute.String("messaging.destination.name", call.Messages[0].Topic),
	}
	if call.Broker == "kafka" {
		all = append(all, attribute.String("messaging.destination.partition.id", strconv.Itoa(int(call.Partition))))
	}
	switch {
	case len(call.Messages) > 1:
		all = append(all, attribute.Int("messaging.batch.message_count", len(call.Messages)))
	case call.Broker == "kafka":
		all = append(all, attribute.Int64("messaging.kafka.offset", call.Offset))
	}
	return all
}

// headersOf returns the headers of a message without what Debezium's converters add. A message that cannot be read has no trace.
func headersOf(m event.Message) map[string]string {
	headers := maps.Clone(m.Headers)
	delete(headers, "walferry-claim-check") // the value is not read
	e, _ := event.Read(event.Message{Headers: headers})
	return e.Headers
}
