package event

import (
	"bytes"
	"net/url"
	"slices"
	"strings"
	"time"
)

// walferry sends these headers to JetStream and RabbitMQ, for what their messages have no place for.
const (
	headerKey       = "walferry-key"
	headerTime      = "walferry-time"
	headerTombstone = "walferry-tombstone"
	headerEncoded   = "walferry-encoded" // the names of the headers that are percent-encoded
	headerNATS      = "Nats-Msg-Id"
)

// The attributes of a CloudEvent in binary mode have another prefix with each broker.
const kafkaPrefix, natsPrefix, amqpPrefix = "ce_", "ce-", "cloudEvents_"

// adapted reports whether m has signs of JetStream or RabbitMQ.
func adapted(m Message) bool {
	for _, name := range [...]string{headerKey, headerTime, headerTombstone, headerEncoded, headerNATS, amqpPrefix + "specversion"} {
		if _, ok := m.Headers[name]; ok {
			return !m.normal
		}
	}
	return false
}

// Normalize returns a message of JetStream or RabbitMQ as Kafka would have delivered it. It takes the key, the time and a NULL value from
// their headers, decodes headers that are percent-encoded, and names the attributes of a CloudEvent ce_NAME. [Read] does that itself.
func Normalize(m Message) Message {
	if !adapted(m) {
		m.normal = true
		return m
	}
	sent := m.Headers
	m.Headers, m.normal = make(map[string]string, len(sent)), true
	encoded := strings.Fields(sent[headerEncoded])
	fromNATS := sent[headerNATS] != "" || len(encoded) > 0
	for name, value := range sent {
		listed := slices.Contains(encoded, name)
		if listed {
			value = unescape(value)
		}
		switch {
		case name == headerKey:
			if m.Key == nil || string(m.Key) == sent[name] {
				m.Key = []byte(value)
			}
		case listed:
			m.Headers[unescape(name)] = value
		case name == headerTombstone, name == headerEncoded, fromNATS && strings.HasPrefix(name, "Nats-"):
		case name == headerTime:
			if own, err := time.Parse(time.RFC3339Nano, value); err == nil {
				m.Time = time.UnixMilli(own.UnixMilli()) // Kafka has no finer time
			}
		case fromNATS && isAttribute(sent, name, natsPrefix):
			if name != natsPrefix+"datacontenttype" { // the header content-type says the same
				m.Headers[kafkaPrefix+name[len(natsPrefix):]] = unescape(value)
			}
		case isAttribute(sent, name, amqpPrefix):
			m.Headers[kafkaPrefix+name[len(amqpPrefix):]] = value
		default:
			m.Headers[name] = value
		}
	}
	if len(m.Value) == 0 { // clients differ in whether an empty body is nil
		m.Value = []byte{}
		if sent[headerTombstone] != "" {
			m.Value = nil
		}
	}
	return m
}

func isAttribute(headers map[string]string, name, prefix string) bool {
	return strings.HasPrefix(name, prefix) && headers[prefix+"specversion"] != ""
}

// unescape returns text itself if it is malformed, as another publisher's may be. A lone % is NULL.
func unescape(text string) string {
	if text == "%" {
		return ""
	}
	if plain, err := url.PathUnescape(text); err == nil {
		return plain
	}
	return text
}

// lacksContentType reports whether m may be a CloudEvent in structured mode that has lost its content type, which RabbitMQ keeps outside
// of the headers. A payload can look the same.
func lacksContentType(m Message) bool {
	fromKafka := !adapted(m) && (m.Key != nil || m.Topic != "" || !m.Time.IsZero())
	if m.normal || fromKafka || m.Headers["content-type"] != "" || m.Headers[headerNATS] != "" || m.Headers[amqpPrefix+"specversion"] != "" {
		return false
	}
	if !bytes.Contains(m.Value, []byte(`"specversion":`)) {
		return false
	}
	all := object(m.Value, "{")
	return all["specversion"] != nil && string(text(all["id"])) == m.Headers["id"]
}
