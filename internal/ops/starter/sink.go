package starter

import (
	"cmp"
	"errors"

	"github.com/walferry/walferry/internal/input"
)

// exampleURLs has the brokers that are configured under sink.
var exampleURLs = map[string]string{"nats": "nats://127.0.0.1:4222", "rabbitmq": "amqp://guest:guest@127.0.0.1:5672/"}

// ChooseSink sets the broker by the flags --sink, --url and --brokers. An empty url selects an example.
func (f *File) ChooseSink(sink, url string, brokersGiven bool) error {
	sink, _ = input.Choice(sink, "kafka", "nats", "rabbitmq")
	example, known := exampleURLs[sink]
	switch {
	case sink == "kafka" && url != "":
		return errors.New("--url needs --sink nats or --sink rabbitmq")
	case sink == "kafka":
	case !known:
		return errors.New("--sink must be kafka, nats or rabbitmq")
	case brokersGiven:
		return errors.New("--sink " + sink + " takes --url, not --brokers")
	default:
		f.sink, f.url = sink, cmp.Or(url, example)
	}
	return nil
}
