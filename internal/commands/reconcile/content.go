package reconcile

import (
	"cmp"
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
	hasher
	namer *delivery.Namer

	// named is the result of namedHeaders.
	named []string

	// compared has the hashed names of the headers that are compared: see compareHeader.
	compared map[uint64]bool

	// headers is reused for each message.
	headers []hashedHeader
}

// hashedHeader has the hashes of a header's name and value.
type hashedHeader struct{ name, value uint64 }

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
	varies := name == format.HeaderTime || name == event.HeaderDatabase || name == event.HeaderTable || strings.HasPrefix(name, "__debezium.")
	if !varies && len(c.compared) < maxHeaders {
		c.compared[c.text(name)] = true
	}
}

// hashes are all that is compared of a message.
type hashes struct {
	// content stands for the key, the value and the headers, and key for the topic and the key.
	content, key uint64
	parts        parts
}

// hash reads each byte of a message once.
func (c *contentHasher) hash(m *route.Message) hashes {
	// A sum does not depend on the order of the headers. Its lowest bit is set, so that it differs from absent.
	var buffer [keyPart * partBytes]byte
	sums := buffer[:partsWidth(c.named)]
	add := func(part int, hash uint64) {
		sum := sums[part*partBytes:]
		binary.BigEndian.PutUint32(sum, (binary.BigEndian.Uint32(sum)+uint32(hash)&^1)|1)
	}
	key := c.bytes(m.Key)
	value := c.bytes(c.namer.Value(m))
	add(valuePart, value)

	c.headers = c.headers[:0]
	for _, header := range m.Headers {
		h := hashedHeader{name: c.text(header.Key)}
		if !c.compared[h.name] {
			continue
		}
		h.value = c.bytes(header.Value)
		c.headers = append(c.headers, h)
		if i, named := slices.BinarySearch(c.named, header.Key); named {
			add(firstHeaderPart+i, h.value)
		} else {
			add(otherHeadersPart, c.join(h.name, h.value))
		}
	}

	// Not every broker keeps the order of the headers. Those with the same name do keep it.
	slices.SortStableFunc(c.headers, func(a, b hashedHeader) int { return cmp.Compare(a.name, b.name) })
	content := c.join(key, value)
	for _, h := range c.headers {
		content = c.join(content, c.join(h.name, h.value))
	}
	return hashes{content: content, key: c.join(c.text(m.Topic), key), parts: parts(sums)}
}

// hasher hashes with random seeds, so that nobody can prepare ids that collide.
type hasher [2]maphash.Seed

func newHasher() hasher { return hasher{maphash.MakeSeed(), maphash.MakeSeed()} }

// identity returns the 128-bit hash of an event's topic and id.
func (h *hasher) identity(topic string, id []byte) (v identity) {
	for i, seed := range h {
		both := [2]uint64{maphash.String(seed, topic), hashBytes(seed, id)}
		binary.BigEndian.PutUint64(v[8*i:], maphash.Comparable(seed, both))
	}
	return v
}

func (h *hasher) bytes(b []byte) uint64 { return hashBytes(h[0], b) }

func (h *hasher) text(s string) uint64 { return maphash.String(h[0], s) }

// join returns one hash for two, whose order matters.
func (h *hasher) join(first, second uint64) uint64 {
	return maphash.Comparable(h[0], [2]uint64{first, second})
}

// hashBytes tells nil from an empty value.
func hashBytes(seed maphash.Seed, b []byte) uint64 {
	if b == nil {
		return ^maphash.Bytes(seed, b)
	}
	return maphash.Bytes(seed, b)
}
