package wiring

import (
	"context"
	"fmt"
	"strings"

	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/file"
	kafkasink "github.com/walferry/walferry/sink/kafka"
)

// OpenSink opens the configured sink with freshly read secrets. Sinks other than Kafka use only cfg.Config.
func (o Options) OpenSink(ctx context.Context, cfg kafkasink.Config) (_ sink.Sink, err error) {
	if o.Sink.File != "" {
		return file.Open(o.Sink.File, cfg.Config)
	}
	if cfg.Client, err = o.KafkaClient(); err != nil {
		return nil, err
	}
	opened, err := kafkasink.Open(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("brokers %s: %w", strings.Join(o.Kafka.Brokers, ", "), err)
	}
	return opened, nil
}

// ClassifySink returns the class of a file or Kafka sink error, and a hint for the operator. ok is false for other errors.
func ClassifySink(err error) (class sink.Class, hint string, ok bool) {
	if class, hint, ok = file.Classify(err); ok {
		return class, hint, ok
	}
	return kafkasink.Classify(err)
}
