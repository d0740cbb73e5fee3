package prune

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/testkit/walsender"
)

// The table has two partitions. The range of one can only hold old rows.
const (
	root uint32 = 100 + iota
	expiredLeaf
	presentLeaf
)

var leafNames = map[uint32]string{expiredLeaf: "outbox_expired", presentLeaf: "outbox_present"}

// classSQL stands for the expression that gives the class of a polled row.
const classSQL = "t.class"

var (
	tagOf     = regexp.MustCompile(`^/\* walferry:(\w+) \*/`)
	horizonOf = regexp.MustCompile(`::bigint\) - (\d+)\)`)
)

// selects reports whether a statement is about a row. It looks for the conditions of prune, and leaves their meaning to the tests with real servers.
func selects(sql string, r *modelRow) bool {
	if horizon := horizonOf.FindStringSubmatch(sql); horizon != nil {
		if limit, _ := strconv.ParseUint(horizon[1], 10, 64); r.xid >= limit {
			return false
		}
	}
	return r.old || !strings.Contains(sql, `"created_at" < `)
}

func (r *modelRow) ctid() string { return "(0," + r.id + ")" }

// answer is the Postgres of a scene.
func (s *scene) answer(_ string, statements []string) (results []walsender.Result) {
	for _, sql := range statements {
		if strings.HasSuffix(sql, "select pg_backend_pid()") {
			return nil
		}
		results = append(results, s.execute(sql))
	}
	return results
}

func (s *scene) execute(sql string) (result walsender.Result) {
	add := func(values ...any) {
		row := walsender.Answer(values...)
		result.Columns, result.OIDs, result.Rows = row.Columns, row.OIDs, append(result.Rows, row.Rows[0])
	}
	rows := slices.DeleteFunc(s.committed(), func(r *modelRow) bool {
		return !strings.Contains(sql, leafNames[r.leaf]) && !strings.Contains(sql, `"public"."outbox"`)
	})
	tag, _, _ := strings.Cut(sql, " ")
	if match := tagOf.FindStringSubmatch(sql); match != nil {
		tag = match[1]
	}
	switch tag {
	case "begin", "commit", "rollback", "savepoint", "select", "set", "lock", "do", "adopt", "explain", "untime":
	case "owner":
		add(true)
	case "settings":
		add("statement_timeout", "0")
	case "server":
		add("7", 1, 180001, "logical", false, "UTF8", "shop", 0)
	case "snapshot":
		add(s.snapshot(), "0/1", false)
	case "topics": // the scene notes its only topic itself
	case "now":
		add(walsender.JSON(`"2000-01-01T00:00:00+00:00"`))
	case "agetype":
		add("timestamp with time zone")
	case "busy":
		add("{}")
		result.OIDs[0] = bigints
	case "follow":
		add(outbox, root, len(s.rows) == 0, int(s.nextXID))
	case "parts":
		add(s.sighting(root, 0)...)
		add(s.sighting(expiredLeaf, root)...)
		add(s.sighting(presentLeaf, root)...)
		result.OIDs[slices.Index(s.sighting(root, 0), "{}")] = bigints
		result.Columns = strings.Fields(`table name root oid parent file link linked altered native original moved
			listed updated counting created rewriters next version excludable`)
	case "empty":
		add(map[bool]string{true: "{100,101,102}", false: "{}"}[len(s.rows) == 0])
		result.OIDs[0] = bigints
	case "leaves":
		add(leafNames[expiredLeaf], "outbox", expiredLeaf, 0, 1, true, false, true, true, 0, expiredLeaf)
		add(leafNames[presentLeaf], "outbox", presentLeaf, 0, 1, false, false, false, true, 0, presentLeaf)
		result.Columns = strings.Fields("name parent oid link pages expired young overdue sorts_by_age index file")
	case "locked":
		remaining := slices.DeleteFunc(rows, func(r *modelRow) bool { return r.leaf != expiredLeaf || slices.Contains(s.removed, r) })
		add(expiredLeaf, min(len(remaining), 1))
	case "new":
		add(len(slices.DeleteFunc(rows, func(r *modelRow) bool { return selects(sql, r) })), false)
	case "readers":
		add(false, walsender.JSON("{}"), int(s.nextXID))
	case "order": // no column sorts the rows
	case "dependents": // nothing depends on a partition
	case "slots", "pollers": // there is no other reader
	case "unnoted":
		add(walsender.JSON("[]"))
	case "listed", "polled", "before":
		add(false)
	case "left":
		add(0, 0)
	case "removable":
		add(!slices.ContainsFunc(rows, func(r *modelRow) bool { return !selects(sql, r) }))
	case "rows":
		for _, r := range slices.DeleteFunc(rows, func(r *modelRow) bool { return !selects(sql, r) }) {
			add(r.ctid(), r.leaf, int(r.xid), ifSelected(sql, `"id"`, r.id), ifSelected(sql, `"aggregateid"`, r.key), ifSelected(sql, classSQL, string(r.class)), 0, walsender.JSON(""))
			result.OIDs[3], result.OIDs[4], result.OIDs[5], result.OIDs[7] = text, text, text, text
		}
	case "prune", "truncate", "drop":
		for _, r := range rows {
			if tag != "prune" || selects(sql, r) && strings.Contains(sql, r.ctid()) {
				s.removed = append(s.removed, r)
			}
		}
	default:
		result.Err = walsender.Error("0A000", "this SQL is not scripted: %s", sql)
	}
	return result
}

// The OIDs of types.
const (
	text    = 25
	bigints = 1016
)

// ifSelected returns the value of a column, or NULL if the query does not name it.
func ifSelected(sql, column, value string) any {
	if strings.Contains(sql, column) {
		return value
	}
	return walsender.JSON("")
}

// countedAfter is how late the statistics of Postgres may count an update.
const countedAfter = 10 * time.Second

// sighting describes a part that was neither attached nor rewritten.
func (s *scene) sighting(oid, parent uint32) []any {
	counted := !s.updated.IsZero() && time.Since(s.updated) >= countedAfter
	return []any{outbox, outbox, root, oid, parent, oid, 0, 0, 900, true, true, false, true, counted, 1 + s.resets, 900, "{}", int(s.nextXID), 180001, false}
}
