package webhook

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/walferry/walferry/consume/event"
)

// delivery is one event of a request.
type delivery struct {
	id      string // its webhook-id
	message event.Message
}

// parse returns the events of a request as Kafka would have delivered them. Its errors quote no data.
func parse(header http.Header, body []byte) ([]delivery, error) {
	if !strings.HasPrefix(header.Get("Webhook-Id"), "batch_") { // unlike the header walferry-batch, the id is signed
		d, err := parseEvent(header, body)
		return []delivery{d}, err
	}
	var batch []struct {
		Headers map[string]string `json:"headers"`
		Body    json.RawMessage   `json:"body"`
		Bytes   []byte            `json:"body_base64"`
	}
	if json.Unmarshal(body, &batch) != nil {
		return nil, errors.New("the batch is not a JSON array of events")
	}
	var all []delivery
	for _, element := range batch {
		header := make(http.Header, len(element.Headers))
		for name, value := range element.Headers {
			header.Set(name, value)
		}
		if element.Bytes == nil {
			element.Bytes = element.Body
		}
		d, err := parseEvent(header, element.Bytes)
		if err != nil {
			return nil, err
		}
		all = append(all, d)
	}
	return all, nil
}

func parseEvent(header http.Header, body []byte) (delivery, error) {
	m := event.Normalize(event.Message{}) // so that no header of the event is taken for one of a broker
	pairs, err := url.ParseQuery(header.Get("Walferry-Headers"))
	intact := err == nil && len(pairs) > 0 && header.Get("Walferry-Topic") != ""
	decoded := func(name string) string {
		value, err := url.PathUnescape(header.Get(name))
		intact = intact && err == nil
		return value
	}
	m.Topic, m.Headers, m.Value = decoded("Walferry-Topic"), event.Headers(pairs), body
	for name := range header {
		if attribute, ok := strings.CutPrefix(name, "Ce-"); ok {
			m.Headers["ce_"+strings.ToLower(attribute)] = decoded(name)
		}
	}
	if header.Values("Walferry-Key") != nil {
		m.Key = []byte(decoded("Walferry-Key"))
	}
	m.Time = time.Now()
	if own, err := time.Parse(time.RFC3339Nano, header.Get("Walferry-Time")); err == nil {
		m.Time = own
	}
	m.Time = time.UnixMilli(m.Time.UnixMilli()) // Kafka has no finer time
	switch {
	case header.Get("Walferry-Tombstone") != "":
		m.Value, intact = nil, intact && (len(body) == 0 || string(body) == "null")
	case header.Get("Walferry-Encoding") != "":
		m.Value = nil
		intact = intact && json.Unmarshal(body, &m.Value) == nil
	}
	if !intact {
		return delivery{}, errors.New("its headers walferry-* are missing or changed")
	}
	return delivery{header.Get("Webhook-Id"), m}, nil
}
