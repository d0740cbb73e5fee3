package reconcile

import (
	"hash/maphash"
	"slices"
	"strings"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/format"
	"github.com/walferry/walferry/route"
)

// maxHeaders limits how many names of headers are compared, because rows can choose them.
const maxHeaders = 100_000

// compareHeader makes content include the headers with that name. It must be called for a row's headers before the row is hashed. So headers
// that only records have, such as the position or those of another producer, are not compared.
func (w *run) compareHeader(name string) {
	varies := name == format.HeaderTime || name == event.HeaderDatabase || strings.HasPrefix(name, "__debezium.")
	if !varies && len(w.headers) < maxHeaders {
		w.headers[maphash.String(w.hash[0], name)] = true
	}
}

// content hashes what is compared of a Kafka record: its key, its value and its headers.
func (w *run) content(k *route.Message) uint64 {
	parts := append(make([][]byte, 0, 16), k.Key, w.namer.Value(k))
	byName := func(a, b route.Header) int { return strings.Compare(a.Key, b.Key) }
	for _, h := range slices.SortedStableFunc(slices.Values(k.Headers), byName) { // not every broker keeps the order of the names
		if w.headers[maphash.String(w.hash[0], h.Key)] {
			parts = append(parts, []byte(h.Key), h.Value)
		}
	}
	return w.hash.bytes(parts...)
}
