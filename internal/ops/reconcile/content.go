package reconcile

import (
	"hash/maphash"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/format"
	"github.com/walferry/walferry/internal/schema"
	"github.com/walferry/walferry/route"
)

// ignored says which parts of a topic's values are not compared, because a row does not determine them. A row may have no commit time, and
// its schema may have had another ID when it was published.
type ignored struct {
	envelopeTime, cloudEventTime, frame bool
	protobuf                            bool // the frame has message indexes
}

// ignoredIn returns what any source that may publish to the topic needs ignored. A record does not say which source it is from.
func (w *run) ignoredIn(topic string) (parts ignored) {
	for i, r := range w.o.Database.Sources()[:len(w.tables)] {
		if !route.Allows(w.routes[i].Patterns(), topic) {
			continue
		}
		parts.envelopeTime = parts.envelopeTime || r.Format == config.Envelope
		parts.cloudEventTime = parts.cloudEventTime || r.Format == config.CloudEventsStructured
		if r.Schema.Type != "" && !r.Schema.Framed {
			parts.frame, parts.protobuf = true, parts.protobuf || r.Schema.IsProtobuf()
		}
	}
	return parts
}

// strip returns value without the ignored parts.
func (i ignored) strip(value []byte) []byte {
	if i.envelopeTime {
		value = format.WithoutTime(value, format.EnvelopeTime)
	}
	if i.cloudEventTime {
		value = format.WithoutTime(value, format.CloudEventTime)
	}
	if i.frame {
		value = value[max(schema.FrameLength(value, false), schema.FrameLength(value, i.protobuf)):]
	}
	return value
}

// maxHeaders limits how many names of headers are compared, because rows can choose them.
const maxHeaders = 100_000

// compareHeader makes content include the headers with that name. It must be called for a row's headers before the row is hashed. So headers
// that only records have, such as the position or those of another producer, are not compared.
func (w *run) compareHeader(name string) {
	varies := name == format.HeaderTime || strings.HasPrefix(name, "__debezium.")
	if !varies && len(w.headers) < maxHeaders {
		w.headers[maphash.String(w.hash[0], name)] = true
	}
}

// content hashes what is compared of a Kafka record: its key, its value and its headers. topic is an index in comparison.topics.
func (w *run) content(topic uint32, k *kgo.Record) uint64 {
	parts := append(make([][]byte, 0, 16), k.Key, w.ignored[topic].strip(k.Value))
	for _, h := range k.Headers {
		if w.headers[maphash.String(w.hash[0], h.Key)] {
			parts = append(parts, []byte(h.Key), h.Value)
		}
	}
	return w.hash.bytes(parts...)
}
