package reconcile

import (
	"encoding/binary"
	"hash/maphash"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/route/format"
	"github.com/walferry/walferry/internal/table"
)

// maxHeaders limits how many names of headers are compared, because rows can choose them.
const maxHeaders = 100_000

// contentHasher hashes messages, so that the message of a row and a record can be compared without keeping either.
type contentHasher struct {
	*hasher
	namer *delivery.Namer

	// named is the result of namedHeaders.
	named []string

	// compared has the hashed names of the headers that are compared: see compareHeader.
	compared map[uint64]bool
}

func newContentHasher(db database.DB, queries []table.Query) *contentHasher {
	var columns decode.Columns
	for _, m := range db.DecodeConfig().Messages {
		columns = append(columns, m.Members...)
	}
	for _, q := range queries {
		columns = append(columns, q.Table.Columns...)
	}
	c := &contentHasher{
		hasher:   newHasher(),
		namer:    delivery.NewNamer(db),
		named:    namedHeaders(columns, db.Database.Sources()),
		compared: map[uint64]bool{},
	}
	for _, column := range columns {
		c.compareHeader(column.Header) // even if the column is NULL in every row
	}
	return c
}

// compareHeader makes the hashes include the headers with a name. It must be called for a row's headers before the row
// is hashed. So headers that only records have, such as the position or those of another producer, are not compared.
func (c *contentHasher) compareHeader(name string) {
	varies := name == format.HeaderTime || name == event.HeaderDatabase || strings.HasPrefix(name, "__debezium.")
	if !varies && len(c.compared) < maxHeaders {
		c.compared[maphash.String(c.hasher[0], name)] = true
	}
}

func (c *contentHasher) compares(header string) bool {
	return c.compared[maphash.String(c.hasher[0], header)]
}

// key hashes the topic and the key of a message.
func (c *contentHasher) key(m *route.Message) uint64 { return c.bytes([]byte(m.Topic), m.Key) }

// whole hashes all that is compared of a message: its key, its value and its headers.
func (c *contentHasher) whole(m *route.Message) uint64 {
	parts := append(make([][]byte, 0, 16), m.Key, c.namer.Value(m))
	// Not every broker keeps the order of the headers.
	byName := func(a, b route.Header) int { return strings.Compare(a.Key, b.Key) }
	for _, h := range slices.SortedStableFunc(slices.Values(m.Headers), byName) {
		if c.compares(h.Key) {
			parts = append(parts, []byte(h.Key), h.Value)
		}
	}
	return c.bytes(parts...)
}

// parts hashes the value and the headers of a message separately.
func (c *contentHasher) parts(m *route.Message) parts {
	// A sum does not depend on the order of the headers. Its lowest bit is set, so that it differs from absent.
	var sums [keyPart]uint32
	add := func(part int, values ...[]byte) {
		sums[part] += uint32(c.bytes(values...)) &^ 1
		sums[part] |= 1
	}
	add(valuePart, c.namer.Value(m))
	for _, h := range m.Headers {
		if !c.compares(h.Key) {
			continue
		}
		if i, named := slices.BinarySearch(c.named, h.Key); named {
			add(firstHeaderPart+i, h.Value)
		} else {
			add(otherHeadersPart, []byte(h.Key), h.Value)
		}
	}
	b := make([]byte, 0, keyPart*partBytes)
	for _, sum := range sums[:firstHeaderPart+len(c.named)] {
		b = binary.BigEndian.AppendUint32(b, sum)
	}
	return parts(b)
}
