package table

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/walferry/walferry/internal/lib/searchpath"
)

// Located is what one scan has found on both sides of Query.Since. Its queries read only small parts of the table, and
// are valid only in the Snapshot of that scan.
type Located struct {
	// Query selects the same rows as the query that was given, and Rows is their number.
	Query Query
	Rows  int64

	// NewestOlderXID is the result of Snapshot.Newest. Unless it is 0, NewestOlder selects the rows with that xmin.
	NewestOlderXID uint64
	NewestOlder    Query
}

// Locate counts the rows of q. If q has a Since, the same scan finds out where these rows are, because no index can
// find rows by their xmin.
func Locate(ctx context.Context, s *Snapshot, q Query) (found Located, err error) {
	found.Query = q
	if q.Since == 0 {
		found.Rows, err = s.Count(ctx, q)
		return found, err
	}
	summaries, err := s.summarize(ctx, q)
	if err != nil {
		return found, s.failed(ctx, q, err)
	}
	var selected, newestOlder []tupleRange
	for _, summary := range summaries {
		found.Rows += summary.rows
		found.NewestOlderXID = max(found.NewestOlderXID, summary.newestOlderXID)
		if summary.rows > 0 {
			selected = append(selected, summary.selected)
		}
	}
	for _, summary := range summaries {
		if summary.newestOlderXID == found.NewestOlderXID {
			newestOlder = append(newestOlder, summary.scanned)
		}
	}
	found.Query = q.within(selected)
	writer := &Transaction{XID: uint32(found.NewestOlderXID)}
	found.NewestOlder = Query{Table: q.Table, Source: q.Source, Large: q.Large, Of: writer}.within(newestOlder)
	if hasOtherConditions := q.Where != "" || q.Of != nil || q.MaxBytes > 0; hasOtherConditions {
		found.Rows, err = s.Count(ctx, q)
	}
	return found, err
}

// rangeSummary describes the rows in a range of pages.
type rangeSummary struct {
	scanned tupleRange

	// rows counts the rows from Query.Since on. selected contains them, if there are any.
	rows     int64
	selected tupleRange

	// newestOlderXID is the highest xmin of the other rows, or 0.
	newestOlderXID uint64
}

// summarize reads each row of q's table once. It uses one aggregate for each range of pages, because GROUP BY might
// sort the table.
func (s *Snapshot) summarize(ctx context.Context, q Query) (summaries []rangeSummary, _ error) {
	only, err := s.lock(ctx, q)
	if err != nil {
		return nil, err
	}
	var pages uint64
	err = s.conn.QueryRow(ctx, `/* walferry:length */ select coalesce(max(pg_relation_size(part)), 0) / current_setting('block_size')::int
		from unnest(`+Tree("to_regclass($1)")+`) as part`, tableName(q.Table)).Scan(&pages)
	if err != nil {
		return nil, err
	}
	sql := fmt.Sprintf(`/* walferry:locate */ select r.first_ctid, r.last_ctid, summary.* from %[1]s, lateral (
		select coalesce(min(ctid) filter (where xid >= %[2]d), r.first_ctid),
			coalesce(max(ctid) filter (where xid >= %[2]d), r.last_ctid),
			count(*) filter (where xid >= %[2]d),
			coalesce(max(xid) filter (where xid >= 3 and xid < %[2]d), 0)
		from (select t.ctid, %[3]s as xid from %[4]s where %[5]s offset 0) as t) as summary`,
		rangesSQL(divide(pages)), q.Since, s.xminSQL(), q.relation(only), inRange)
	results, err := s.conn.PgConn().Exec(ctx, searchpath.WithRole(s.conn, withTIDScans(sql))).ReadAll()
	if err != nil {
		return nil, err
	}
	for _, result := range results { // the SET statements have no rows
		for _, values := range result.Rows {
			summary, err := parseSummary(values)
			if err != nil {
				return nil, err
			}
			summaries = append(summaries, summary)
		}
	}
	return summaries, nil
}

func parseSummary(values [][]byte) (s rangeSummary, _ error) {
	var errs [6]error
	s.scanned.first, errs[0] = parseCTID(string(values[0]))
	s.scanned.last, errs[1] = parseCTID(string(values[1]))
	s.selected.first, errs[2] = parseCTID(string(values[2]))
	s.selected.last, errs[3] = parseCTID(string(values[3]))
	s.rows, errs[4] = strconv.ParseInt(string(values[4]), 10, 64)
	s.newestOlderXID, errs[5] = strconv.ParseUint(string(values[5]), 10, 64)
	return s, errors.Join(errs[:]...)
}

// divide returns at most maxRanges ranges that contain each possible ctid once. So a wrong number of pages loses no row.
func divide(pages uint64) (ranges []tupleRange) {
	const leastPages = 8
	step := max(leastPages, pages/maxRanges+1)
	for page := uint64(0); page <= pages; page += step {
		ranges = append(ranges, tupleRange{page * tuplesPerPage, (page+step)*tuplesPerPage - 1})
	}
	ranges[len(ranges)-1].last = lastTuple
	return ranges
}
