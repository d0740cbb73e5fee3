package reconcile

import (
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
)

// parts has a short hash for each part of a record but its key: the value, the headers that the configuration does not
// name, and each header that it names. It tells how a record differs from its row. The hash of a header that the record
// lacks is the constant absent.
type parts string

const (
	partBytes       = 4
	absent    parts = "\x00\x00\x00\x00"

	// Indexes in parts, and bits of a partSet.
	valuePart        = 0
	otherHeadersPart = 1
	firstHeaderPart  = 2
	keyPart          = 63 // only in a partSet
)

// partSet has a bit for each part.
type partSet = uint64

func partsWidth(headers []string) int { return (firstHeaderPart + len(headers)) * partBytes }

func (p parts) at(i int) parts { return p[i*partBytes:][:partBytes] }

// namedHeaders returns the headers that are parts of their own: those which a change of the configuration can add to a
// record.
func namedHeaders(columns decode.Columns, sources []*config.Routing) (names []string) {
	for _, c := range columns {
		if c.Header != "" {
			names = append(names, c.Header)
		}
	}
	if slices.ContainsFunc(sources, func(r *config.Routing) bool { return r.Columns[decode.Role("tracecontext")] != "" }) {
		names = append(names, "traceparent", "tracestate", "baggage")
	}
	slices.Sort(names)
	names = slices.Compact(names)
	return names[:min(len(names), keyPart-firstHeaderPart)]
}

// differences returns the parts in which a record differs from a row. lacking is the subset of the named headers that
// only the row has.
func differences(r *row, k *record) (all, lacking partSet) {
	if r.key != k.key {
		all = 1 << keyPart
	}
	for i := range len(r.parts) / partBytes {
		if r.parts.at(i) == k.parts.at(i) {
			continue
		}
		all |= 1 << i
		if i >= firstHeaderPart && k.parts.at(i) == absent {
			lacking |= 1 << i
		}
	}
	return all, lacking
}

// partNames returns the names of parts, for reports.
func (c *comparison) partNames(set partSet) (names []string) {
	if set&(1<<keyPart) != 0 {
		names = append(names, "key")
	}
	for i, name := range slices.Concat([]string{"value", "other headers"}, c.headers) {
		if i >= firstHeaderPart {
			name = "header " + name
		}
		if set&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}

// A record that only lacks a header may be older than that part of the configuration. The topic itself tells since when
// the header is published, with either source. After the first record that has it, one without it is a defect, such as
// from an instance that was not reloaded.

// headerUse names a header in the records of one table in one partition.
type headerUse struct {
	topic     uint32
	partition int32
	source    uint16
	part      int
}

// sparse is a record that is like its row, except that it lacks the headers in defect.parts.
type sparse struct {
	defect
	row row
}

const sparseWidth = defectWidth + 2 + 4

func (s *sparse) fields() []any {
	return append(s.defect.fields(), &s.row.source, (*int32)(&s.row.minute))
}

// noteHeaders notes which headers a record has and lacks. The record must be like the row in all else.
func (c *comparison) noteHeaders(r *row, k *record) error {
	if !k.byCommand() { // a command may know a new configuration before the bridge does
		for i := firstHeaderPart; i < firstHeaderPart+len(c.headers); i++ {
			if k.parts.at(i) == absent {
				continue
			}
			use := headerUse{topic: k.topic, partition: k.partition, source: r.source, part: i}
			if first, seen := c.firstUse[use]; !seen || k.offset < first {
				c.firstUse[use] = k.offset
			}
		}
	}
	_, lacking := differences(r, k)
	if lacking == 0 {
		return nil
	}
	s := sparse{row: *r, defect: defect{
		relation:    r.relation,
		tuple:       r.tuple,
		kind:        Different,
		topic:       k.topic,
		partition:   k.partition,
		offset:      k.offset,
		otherOffset: -1,
		parts:       lacking,
	}}
	return c.add(c.sparse, sparseWidth, s.fields())
}

// judgeSparse reports the records that lack a header although an earlier record has it.
func (c *comparison) judgeSparse(step func() error) error {
	return each(c.sparse, step, func(b []byte) error {
		var s sparse
		unpack(b, s.fields())
		lacking := s.parts
		for i := firstHeaderPart; i < firstHeaderPart+len(c.headers); i++ {
			use := headerUse{topic: s.topic, partition: s.partition, source: s.row.source, part: i}
			if first, seen := c.firstUse[use]; !seen || s.offset < first {
				s.parts &^= 1 << i
			}
		}
		if s.parts == 0 {
			c.added |= lacking
			c.topics[s.topic].counts.BeforeHeader++
			return nil
		}
		s.row.relation = s.relation
		s.row.tuple = s.tuple
		return c.defect(&s.defect, &s.row)
	})
}
