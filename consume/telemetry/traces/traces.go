// Package traces carries an OpenTelemetry trace from the writer of an event to its handler, in the W3C headers traceparent, tracestate and
// baggage. Give [Headers] to outbox.Config.FromContext, and [Hooks] to consume.Config.Hooks.
package traces

import (
	"context"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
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
func Hooks(provider trace.TracerProvider) consume.Hooks {
	if provider == nil {
		provider = otel.GetTracerProvider()
	}
	tracer := provider.Tracer("github.com/walferry/walferry/consume")
	return consume.Hooks{Call: func(ctx context.Context, group string, records []*kgo.Record) (context.Context, func(error)) {
		first := records[0]
		attributes := []attribute.KeyValue{
			attribute.String("messaging.system", "kafka"),
			attribute.String("messaging.operation.name", "process"),
			attribute.String("messaging.operation.type", "process"),
			attribute.String("messaging.consumer.group.name", group),
			attribute.String("messaging.destination.name", first.Topic),
			attribute.String("messaging.destination.partition.id", strconv.Itoa(int(first.Partition))),
		}
		ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{}) // a span around Run would collect all records that have no trace
		var links []trace.Link
		if len(records) == 1 {
			ctx, attributes = Continue(ctx, headersOf(first)), append(attributes, attribute.Int64("messaging.kafka.offset", first.Offset))
		} else {
			attributes = append(attributes, attribute.Int("messaging.batch.message_count", len(records)))
			for _, r := range records {
				links = append(links, trace.LinkFromContext(Continue(ctx, headersOf(r))))
			}
		}
		ctx, span := tracer.Start(ctx, "process "+first.Topic,
			trace.WithSpanKind(trace.SpanKindConsumer), trace.WithAttributes(attributes...), trace.WithLinks(links...))
		return ctx, func(err error) {
			if err != nil {
				span.SetStatus(codes.Error, err.Error())
			}
			span.End()
		}
	}}
}

// headersOf returns the headers of a record without what Debezium's converters add. A record that cannot be read has no trace.
func headersOf(r *kgo.Record) map[string]string {
	headers := consume.Message(r).Headers
	delete(headers, "walferry-claim-check") // the value is not read
	e, _ := event.Read(event.Message{Headers: headers})
	return e.Headers
}
