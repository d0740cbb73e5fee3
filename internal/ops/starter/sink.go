package starter

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"errors"

	"github.com/walferry/walferry/internal/config/input"
)

// exampleURLs has the brokers that are configured under sink.
var exampleURLs = map[string]string{
	"nats": "nats://127.0.0.1:4222", "rabbitmq": "amqp://guest:guest@127.0.0.1:5672/", "webhook": "http://127.0.0.1:8080/events",
}

// ChooseSink sets the broker by the flags --sink, --url and --brokers. An empty url selects an example.
func (f *File) ChooseSink(sink, url string, brokersGiven bool) error {
	sink, _ = input.Choice(sink, "kafka", "nats", "rabbitmq", "webhook")
	example, known := exampleURLs[sink]
	switch {
	case sink == "kafka" && url != "":
		return errors.New("--url needs --sink nats, rabbitmq or webhook")
	case sink == "kafka":
	case !known:
		return errors.New("--sink must be kafka, nats, rabbitmq or webhook")
	case brokersGiven:
		return errors.New("--sink " + sink + " takes --url, not --brokers")
	default:
		f.sink, f.url = sink, cmp.Or(url, example)
	}
	return nil
}

const secretVariable = "WALFERRY_WEBHOOK_SECRET"

// ChooseSecret gives a webhook the secret in the environment, or else a new one. It returns the variable that the file then refers to, if any.
func (f *File) ChooseSecret(env func(string) (string, bool)) (referred []string) {
	if f.sink != "webhook" {
		return nil
	}
	f.secret = ref(env, secretVariable)
	if f.secret != "" {
		return []string{secretVariable}
	}
	var key [32]byte
	_, _ = rand.Read(key[:]) // crypto/rand.Read never fails
	f.secret = "whsec_" + base64.StdEncoding.EncodeToString(key[:])
	return nil
}
