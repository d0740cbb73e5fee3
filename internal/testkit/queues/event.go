package queues

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
)

// Message is what a consumer receives.
type Message struct {
	Body              string
	MessageAttributes map[string]Attribute
	Attributes        map[string]string // those of SQS itself, such as MessageGroupId
	ReceiptHandle     string
}

// Attribute is a message attribute.
type Attribute struct{ DataType, StringValue string }

// Event is a decoded Message.
type Event struct {
	Topic      string
	Key, Value []byte // nil for NULL
	Headers    map[string]string
	Message    Message
}

// Event decodes m.
func (m Message) Event() (Event, error) {
	attribute := func(name string) string { return m.MessageAttributes[name].StringValue }
	topic, topicErr := url.PathUnescape(attribute("walferry-topic"))
	key, keyErr := url.PathUnescape(attribute("walferry-key"))
	headers, err := url.ParseQuery(attribute("walferry-headers"))
	if err := errors.Join(topicErr, keyErr, err); err != nil {
		return Event{}, err
	}
	e := Event{Topic: topic, Headers: map[string]string{}, Message: m}
	for name := range headers {
		e.Headers[name] = headers.Get(name)
	}
	if key != "" || attribute("walferry-empty-key") == "true" {
		e.Key = []byte(key)
	}
	switch encoding := attribute("walferry-encoding"); {
	case attribute("walferry-tombstone") == "true":
	case encoding == "":
		e.Value = []byte(m.Body)
	case encoding == "empty":
		e.Value = []byte{}
	case encoding == "base64":
		e.Value, err = base64.StdEncoding.DecodeString(m.Body)
	default:
		err = fmt.Errorf("the encoding %q is unknown", encoding)
	}
	return e, err
}
