package poll

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/crc32"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/table"
)

// The first columns of each result. Together they identify one version of a row: no rewrite of a table keeps its file, and without one, no later
// row has the same place and transaction.
const (
	headXmin  = iota
	headPlace // the order column with progress by snapshot, else ctid
	headFile  // the row's pg_relation_filenode; only if rows are marked
)

// rowID identifies one version of a row.
type rowID struct {
	xmin, file uint32
	place      int64 // a ctid is block<<16 | index
}

func (r rowID) ctid() string { return fmt.Sprintf("(%d,%d)", r.place>>16, r.place&0xffff) }

// batch is the result of one query, on its way from the reader to the keeper.
type batch struct {
	table int
	rows  []rowID
	names []uint64    // of each row's event: see event.RowName
	sent  []audit.Row // what each row adds to the totals; nil if they are not kept
	acked []atomic.Bool
	open  atomic.Int64 // how many rows are not acknowledged
	since time.Time    // since when its rows may have waited

	window  Place // with progress by snapshot: the window of its rows, without After
	closes  bool  // no row of that window follows
	final   bool  // it has no rows, and follows all rows of a backlog
	backlog int64 // of a final batch: see Poller.backlog

	values *values // nil once the rows are published
	passed int     // how many rows the keeper has taken
}

// values holds the columns of rows.
type values struct {
	columns []int         // for each value of a row, its index in decode.Columns
	types   []decode.Type // by index in decode.Columns
	data    []byte
	ends    []int         // of each value in data; ^end for NULL
	omitted map[int][]int // for each abridged row, the bytes that its values have lost
}

// batchBytes ends a batch early. Three of them exist at a time, and each may have one more row.
const batchBytes = 512 << 10

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// parseRowID parses the first values of a result row, which identify it.
func parseRowID(head [][]byte) rowID {
	id, place := rowID{xmin: uint32(digits(head[headXmin]))}, head[headPlace]
	if len(head) <= headFile {
		id.place = digits(place)
		return id
	}
	comma := bytes.LastIndexByte(place, ',')
	id.file, id.place = uint32(digits(head[headFile])), digits(place[1:comma])<<16|digits(place[comma+1:len(place)-1])
	return id
}

// name returns the name of the row's event. seed stands for the table, and c is nil unless the values are abridged.
func (r rowID) name(values [][]byte, c *table.Cut, seed uint64) uint64 {
	var sum uint32
	for _, value := range values {
		sum = crc32.Update(sum, castagnoli, value)
	}
	if c != nil {
		sum = c.Sum
	}
	return mix(mix(mix(seed, uint64(r.xmin)<<32|uint64(r.file)), uint64(r.place)), uint64(sum))
}

// add copies the values of a row.
func (b *batch) add(id rowID, name uint64, values [][]byte, c *table.Cut) {
	v := b.values
	for _, value := range values {
		v.data = append(v.data, value...)
		if value == nil {
			v.ends = append(v.ends, ^len(v.data))
		} else {
			v.ends = append(v.ends, len(v.data))
		}
	}
	if c != nil {
		if v.omitted == nil {
			v.omitted = map[int][]int{}
		}
		v.omitted[len(b.rows)] = c.Omitted[len(c.Omitted)-len(values):]
	}
	b.rows, b.names = append(b.rows, id), append(b.names, name)
}

// noteOmitted tells the event of a row how much its values have lost.
func (v *values) noteOmitted(row int, ev *decode.Event) {
	for i, n := range v.omitted[row] {
		if v.columns[i] == decode.RolePayload {
			if ev.PayloadHex {
				n /= 2
			}
			ev.PayloadOmitted = n
		}
		ev.Omitted += n
	}
}

// digits parses an integer that Postgres has printed.
func digits(text []byte) int64 {
	n, _ := strconv.ParseInt(string(text), 10, 64) // the column's type is an integer
	return n
}

// mix is a step of SplitMix64. Names are stored, so it must not change.
func mix(sum, value uint64) uint64 {
	z := (sum ^ value) + 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// load stores the values of a row in the event of a layout.
func (v *values) load(row int, l *decode.Layout) {
	first, start := row*len(v.columns), 0
	if first > 0 {
		start = max(v.ends[first-1], ^v.ends[first-1])
	}
	for i, end := range v.ends[first : first+len(v.columns)] {
		if end < 0 {
			l.Set(v.columns[i], nil)
			continue
		}
		l.Set(v.columns[i], v.data[start:end:end])
		start = end
	}
}

// advance returns the progress by snapshot after the passed rows of b.
func (b *batch) advance(p Place) Place {
	w := b.window
	switch {
	case b.passed == len(b.rows) && b.closes:
		w.closeWindow()
	case b.passed > 0:
		w.After = b.rows[b.passed-1].place
	default:
		return p
	}
	p.Done, p.Next, p.After, p.Parts, p.NextParts, p.Detached = w.Done, w.Next, w.After, w.Parts, w.NextParts, w.Detached
	if b.passed > 0 {
		last := b.rows[b.passed-1].place
		p.High = max(cmp.Or(p.High, last), last) // 0 may mean that no row is delivered
	}
	return p
}
