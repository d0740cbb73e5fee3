package table

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Places notes where some rows of a Snapshot are, so that a second read neither scans nor sorts the whole table. Its
// size is limited, so it may include other rows too. It is valid only in that Snapshot. The zero Places has no rows.
type Places struct {
	ranges    []tupleRange
	relations map[uint32]bool
}

// tupleRange has the values of Row.Tuple from first to last, in each partition.
type tupleRange struct{ first, last uint64 }

const (
	// maxRanges limits the ranges of one table in a statement.
	maxRanges = 1 << 14

	// tuplesPerPage is how many values of Row.Tuple belong to one page.
	tuplesPerPage = 1 << 16
	lastTuple     = 1<<48 - 1
)

// Add notes the row with this Row.TableOID and Row.Tuple.
func (p *Places) Add(relation uint32, tuple uint64) {
	if p.relations == nil {
		p.relations = map[uint32]bool{}
	}
	p.relations[relation] = true
	p.ranges = append(p.ranges, tupleRange{tuple, tuple})
	if len(p.ranges) == 2*maxRanges {
		p.ranges = coarsened(p.ranges)
	}
}

// Narrow returns queries that select the noted rows, and usually few others. The queries of several tables stay as
// they are, because the order between tables can depend on all of their rows: see keysAmongTables.
func (p *Places) Narrow(queries []Query) []Query {
	if len(queries) != 1 {
		return queries
	}
	oids := []string{}
	for _, oid := range slices.Sorted(maps.Keys(p.relations)) {
		oids = append(oids, strconv.FormatUint(uint64(oid), 10))
	}
	q := queries[0].And("t.tableoid = any('{" + strings.Join(oids, ",") + "}')")
	return []Query{q.within(p.ranges)}
}

// coarsened returns at most maxRanges sorted ranges that do not overlap, and that contain the given ones.
func coarsened(ranges []tupleRange) []tupleRange {
	ranges = slices.SortedFunc(slices.Values(ranges), func(a, b tupleRange) int { return cmp.Compare(a.first, b.first) })
	for distance := uint64(1); ; distance *= 2 {
		joined := ranges[:0]
		for _, r := range ranges {
			if n := len(joined); n > 0 && r.first <= joined[n-1].last+distance {
				joined[n-1].last = max(joined[n-1].last, r.last)
			} else {
				joined = append(joined, r)
			}
		}
		ranges = joined
		if len(ranges) <= maxRanges {
			return ranges
		}
	}
}

// rangesSQL returns an item for a FROM list with one row for each range. A lateral subquery reads a range with the
// condition inRange. Postgres has no TID range scan for a join, or for several ranges that are combined with OR.
func rangesSQL(ranges []tupleRange) string {
	element := func(tuple uint64) string { return fmt.Sprintf(`"(%d,%d)"`, tuple/tuplesPerPage, tuple%tuplesPerPage) }
	var firsts, lasts []string
	for _, r := range ranges {
		firsts = append(firsts, element(r.first))
		lasts = append(lasts, element(r.last))
	}
	return fmt.Sprintf("unnest('{%s}'::tid[], '{%s}'::tid[]) as r(first_ctid, last_ctid)",
		strings.Join(firsts, ","), strings.Join(lasts, ","))
}

const inRange = "t.ctid between r.first_ctid and r.last_ctid"

// withTIDScans surrounds a statement that reads by ctid with settings, so that no table is scanned
// once for each range or row.
func withTIDScans(statement string) string {
	return "set local enable_seqscan = off; " + statement + "; set local enable_seqscan to default"
}
