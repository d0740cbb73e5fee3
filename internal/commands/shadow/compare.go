package shadow

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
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
		if h.Key == event.HeaderReplay {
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

func (r *run) compare(ctx context.Context) error {
	c := &comparison{byID: map[digest][]*pair{}, spans: map[broker.Partition]offsets{}}
	err := r.each(ctx, "", func(k *broker.Stored) {
		if run, _ := k.Header(event.HeaderReplay); string(run) == r.id {
			id, _ := identity(strings.TrimPrefix(k.Topic, r.Prefix), k)
			p := &pair{ours: summarize(k)}
			c.pairs, c.byID[id] = append(c.pairs, p), append(c.byID[id], p)
		}
	})
	if published := int(r.out.Counts[delivery.Delivered]); err == nil && len(c.pairs) < published {
		err = hint.Errorf("turn off compaction for the topics "+r.Prefix+"*, and raise their retention",
			"only %d of %d published records are still there", len(c.pairs), published)
	}
	for end, pause := time.Now().Add(r.Wait), time.Second; err == nil; pause *= 2 { // each turn reads the topics again
		last := !time.Now().Before(end)
		err = r.each(ctx, r.Prefix, c.match)
		if last || !slices.ContainsFunc(c.pairs, func(p *pair) bool { return p.theirs == nil }) {
			break
		}
		select {
		case <-time.After(min(pause, time.Until(end))):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err != nil {
		return err
	}
	for _, p := range c.pairs {
		r.report.count(p)
	}
	return r.each(ctx, r.Prefix, func(k *broker.Stored) {
		if span := c.spans[k.Place()]; span.From < k.Offset && k.Offset < span.To {
			if id, ok := identity(k.Topic, k); ok && c.byID[id] == nil {
				r.report.add("only Debezium's topic has the event", placeOf(k))
			}
		}
	})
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

// each visits the recent records of the topics that walferry has published to, with a prefix removed from their names.
func (r *run) each(ctx context.Context, remove string, visit func(*broker.Stored)) error {
	reader, err := r.DB.NewReader(ctx, broker.Patience{Timeout: kafkaTimeout})
	if err != nil {
		return err
	}
	defer reader.Close()
	var topics []string
	for _, topic := range slices.Sorted(maps.Keys(r.topics)) {
		topic = strings.TrimPrefix(topic, remove)
		if t, err := reader.Describe(ctx, topic); err != nil {
			return err
		} else if t.Partitions > 0 {
			topics = append(topics, topic)
		}
	}
	if len(topics) == 0 {
		return nil
	}
	return reader.Read(ctx, broker.Range{Topics: topics, Since: time.UnixMilli(max(0, r.oldest.Add(-clockSkew).UnixMilli()))}, func(k *broker.Stored) error {
		visit(k)
		return nil
	})
}
