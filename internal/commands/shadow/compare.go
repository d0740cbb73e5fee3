package shadow

import (
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route/debezium"
)

// Report is the result of a comparison. It says where records are, and never what they hold.
type Report struct {
	Events int `json:"events"`
	Equal  int `json:"equal"`
	// Reordered counts the records that differ only in the order of the fields of objects in JSON arrays. When Debezium expands a payload,
	// that order changes from one start to the next.
	Reordered   int                    `json:"reordered"`
	Differences map[string]*Difference `json:"differences"` // by what differs; one event may count for several
}

// Difference counts the events that differ in one way.
type Difference struct {
	Count    int      `json:"count"`
	Examples []string `json:"examples"` // the first three
}

const unpublishable = "walferry cannot publish the event"

func (r *Report) add(what, example string) {
	if r.Differences[what] == nil {
		r.Differences[what] = &Difference{}
	}
	d := r.Differences[what]
	if d.Count++; d.Count <= 3 {
		d.Examples = append(d.Examples, example)
	}
}

type digest [12]byte

// hash returns the zero digest only for nil.
func hash(b []byte) digest {
	if b == nil {
		return digest{}
	}
	sum := sha256.Sum256(b)
	return digest(sum[:])
}

// summary is what the comparison keeps of a record.
type summary struct {
	key, value, sorted, names, headers digest
	partition                          int32
	place                              string
}

func placeOf(k *broker.Stored) string { return fmt.Sprintf("%s/%d@%d", k.Topic, k.Partition, k.Offset) }

func summarize(k *broker.Stored) *summary {
	var names, values []byte
	for _, h := range k.Headers {
		if h.Key == event.HeaderReplay || h.Key == event.HeaderTable {
			continue
		}
		names = fmt.Appendf(names, "%q", h.Key)
		if h.Key != debezium.HeaderRunID {
			values = fmt.Appendf(values, "%x", hash(h.Value))
		}
	}
	return &summary{hash(k.Key), hash(k.Value), hash(debezium.SortFields(k.Value)), hash(names), hash(values), k.Partition, placeOf(k)}
}

// differences lists the ways in which two records of an event differ.
func (s *summary) differences(other *summary) (all []string) {
	for what, differs := range map[string]bool{
		"the key differs":                      s.key != other.key,
		"the value differs":                    s.sorted != other.sorted,
		"the names or order of headers differ": s.names != other.names,
		"the value of a header differs":        s.names == other.names && s.headers != other.headers,
		"the partition differs":                s.partition != other.partition && s.key != digest{},
	} {
		if differs {
			all = append(all, what)
		}
	}
	return all
}

// identity finds the records of an event. It does not depend on the converter, so a wrong converter shows as a difference.
func identity(topic string, k *broker.Stored) (digest, bool) {
	id, ok := k.Header(event.HeaderID)
	return hash([]byte(topic + " " + debezium.PlainID(id))), ok
}

// pair holds walferry's record of an event, and the record of Debezium that is most like it.
type pair struct{ ours, theirs *summary }

type offsets struct{ From, To int64 }

type comparison struct {
	pairs []*pair
	byID  map[digest][]*pair
	spans map[broker.Partition]offsets // from the first to the last of Debezium's records that has a pair
}

func (c *comparison) match(k *broker.Stored) {
	id, _ := identity(k.Topic, k)
	if len(c.byID[id]) == 0 {
		return
	}
	theirs := summarize(k)
	for _, p := range c.byID[id] {
		if p.theirs == nil || p.ours.sorted == theirs.sorted && len(p.ours.differences(theirs)) == 0 {
			p.theirs = theirs
		}
	}
	at := k.Place()
	span, begun := c.spans[at]
	if !begun {
		span.From = k.Offset
	}
	c.spans[at] = offsets{From: span.From, To: k.Offset}
}

func (r *Report) count(p *pair) {
	if p.theirs == nil {
		r.add("Debezium's topic does not have the event", p.ours.place)
		return
	}
	switch differences := p.ours.differences(p.theirs); {
	case len(differences) > 0:
		for _, what := range differences {
			r.add(what, p.ours.place+" and "+p.theirs.place)
		}
	case p.ours.value == p.theirs.value:
		r.Equal++
	default:
		r.Reordered++
	}
}

// clockSkew is how much earlier Debezium's clock may be than that of Postgres.
const clockSkew = time.Minute
