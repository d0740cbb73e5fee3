package sim

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/testkit/walsender"
)

// table is the model of a polled database: an outbox table with transactions that overlap, the schema walferry_poll, and a WAL whose end a crash
// takes back. After a crash, it uses transaction IDs and numbers of its sequence again.
type table struct {
	world *world

	mu        sync.Mutex // guards the following; taken before the world's
	rows      []*row     // committed, in the order of their commits
	running   []*transaction
	unflushed []*transaction // committed with synchronous_commit = off, oldest first
	nextXID   int64
	completed int64 // the highest ID of a transaction that has ended
	durable   int64 // the highest one that a crash leaves in the WAL
	nextSeq   int64
	commits   int64 // stands for the end of the WAL
	started   int64 // pg_postmaster_start_time
	locked    int   // how many transactions have locked the table
	reads     int   // how many polls have read rows, and not only asked for them
	record    tuple // walferry_poll.pollers
	lease     []tuple
	settings  map[string]string // of the present transaction
	snapshots map[string]snapshot

	verdicts
}

// transaction is one of a service.
type transaction struct {
	xid       int64
	rows      []*row
	committed time.Time
}

// row is a row of the outbox table.
type row struct {
	*outcome
	values   tuple
	xid, seq int64
	flushed  bool
	locks    int  // held by other transactions
	marked   bool // or deleted
	fate
}

const (
	tableOID = 16400
	// walWriterDelay is how long an asynchronous commit stays unflushed if no other commit flushes it.
	walWriterDelay = 600 * time.Millisecond
)

func newTable(w *world) *table {
	return &table{
		world: w, nextXID: 990, completed: 989, durable: 989, nextSeq: 1, snapshots: map[string]snapshot{},
		record: tuple{
			"name": "shop", "version": int64(1), "id": "sim", "holder": "", "epoch": int64(0), "expires": int64(0), "writes": int64(0),
			"progress": "{}", "switched": nil, "letters": "", "witnessed": false,
		},
		verdicts: verdicts{byID: map[string]*row{}, newest: map[string]*row{}, sessions: map[*process]*pollSession{}},
	}
}

// The following methods need t.mu, up to transact.

func (t *table) begin() *transaction {
	tx := &transaction{xid: t.nextXID}
	t.nextXID++
	t.running = append(t.running, tx)
	return tx
}

func (t *table) insert(tx *transaction, e *outcome) {
	r := &row{outcome: e, xid: tx.xid, seq: t.nextSeq}
	t.nextSeq++
	r.values = tuple{
		"id": e.id, "aggregatetype": strings.TrimPrefix(e.topic, "outbox.event."), "aggregateid": e.key, "type": "T", "payload": e.value,
		"seq": r.seq, "xid": r.xid, "status": "pending", "xmin": r.xid, "ctid": fmt.Sprintf("(%d,%d)", r.seq/40, r.seq%40+1), "tableoid": int64(tableOID),
	}
	tx.rows = append(tx.rows, r)
}

func (t *table) abort(tx *transaction) {
	t.running = slices.DeleteFunc(t.running, func(other *transaction) bool { return other == tx })
	t.completed = max(t.completed, tx.xid)
}

func (t *table) commit(tx *transaction, synchronous bool) {
	t.abort(tx)
	tx.committed = time.Now()
	t.commits++
	t.rows, t.unflushed = append(t.rows, tx.rows...), append(t.unflushed, tx)
	for _, r := range tx.rows {
		t.committedRow(r)
	}
	if synchronous {
		t.flush(time.Now())
	}
}

// flush writes the commits up to a time to disk.
func (t *table) flush(until time.Time) {
	for ; len(t.unflushed) > 0 && !t.unflushed[0].committed.After(until); t.unflushed = t.unflushed[1:] {
		t.durable = max(t.durable, t.unflushed[0].xid)
		for _, r := range t.unflushed[0].rows {
			r.flushed = true
		}
	}
}

// restart ends all transactions. After a crash, the commits that were not flushed are gone too.
func (t *table) restart(crashed bool) {
	if !crashed {
		t.flush(time.Now())
		t.durable, t.started = t.nextXID-1, t.started+1
	} else {
		t.flush(time.Now().Add(-walWriterDelay))
		t.lease = nil // its table is unlogged. The postmaster may have survived
	}
	for ; len(t.rows) > 0 && !t.rows[len(t.rows)-1].flushed; t.rows = t.rows[:len(t.rows)-1] {
		t.world.struck(&commitLost)
		t.lostRow(t.rows[len(t.rows)-1])
	}
	t.running, t.unflushed, t.completed, t.nextXID, t.nextSeq = nil, nil, t.durable, t.durable+1, 1
	for _, r := range t.rows {
		t.nextSeq = max(t.nextSeq, r.seq+1)
	}
}

// snapshot is a pg_snapshot.
type snapshot struct {
	xmax    int64
	running []int64
}

func (s snapshot) sees(xid int64) bool { return xid < s.xmax && !slices.Contains(s.running, xid) }

func (t *table) currentSnapshot() string {
	xmin, running := t.completed+1, []string{}
	for _, tx := range t.running {
		if tx.xid <= t.completed {
			xmin, running = min(xmin, tx.xid), append(running, fmt.Sprint(tx.xid))
		}
	}
	return fmt.Sprintf("%d:%d:%s", xmin, t.completed+1, strings.Join(running, ","))
}

// parseSnapshot takes "" for a snapshot that sees nothing.
func (t *table) parseSnapshot(text string) snapshot {
	s, ok := t.snapshots[text]
	if ok {
		return s
	}
	for i, field := range strings.FieldsFunc(text, func(r rune) bool { return r == ':' || r == ',' }) {
		xid, _ := strconv.ParseInt(field, 10, 64)
		if i == 1 {
			s.xmax = xid
		} else if i > 1 {
			s.running = append(s.running, xid)
		}
	}
	t.snapshots[text] = s
	return s
}

func (t *table) relation(name string) (rows []tuple) {
	switch name {
	case "walferry_poll.pollers":
		return []tuple{t.record}
	case "walferry_poll.running":
		return t.lease
	case "pg_catalog.pg_class":
		return []tuple{{"oid": int64(tableOID), "relfilenode": int64(tableOID)}}
	case "public.outbox":
		t.lock()
		for _, r := range slices.Backward(t.rows) { // a query without ORDER BY gets no useful order
			if r.values != nil {
				rows = append(rows, r.values)
			}
		}
		return rows
	}
	panic(sqlError{notModelled, "no relation " + name})
}

// lock fails as a statement does that waits too long for the outbox table.
func (t *table) lock() {
	if t.locked > 0 {
		t.world.struck(&tableLocked)
		panic(sqlError{"55P03", "canceling statement due to lock timeout"})
	}
}

const parts = `{"16400":700}`

func (t *table) function(name string, arguments []any) any {
	switch name {
	case "pg_current_snapshot":
		return t.currentSnapshot()
	case "pg_visible_in_snapshot":
		return t.parseSnapshot(arguments[1].(string)).sees(arguments[0].(int64))
	case "pg_snapshot_xmin":
		s := t.parseSnapshot(arguments[0].(string))
		return slices.Min(append([]int64{s.xmax}, s.running...))
	case "pg_snapshot_xmax":
		return t.parseSnapshot(arguments[0].(string)).xmax
	case "pg_postmaster_start_time":
		return t.started
	case "clock_timestamp":
		return time.Now().UnixMicro()
	case "greatest":
		return max(arguments[0].(int64), arguments[1].(int64))
	case "to_regclass", "pg_relation_filenode":
		return int64(tableOID)
	case "json_object_agg", "coalesce": // only queries for the parts of the table have them
		return parts
	case "current_setting":
		return t.settings[arguments[0].(string)]
	case "pg_current_xact_id": // atomically gives a write the next one
		return t.nextXID
	case "strpos":
		return int64(1 + strings.Index(arguments[0].(string), arguments[1].(string)))
	case "pg_current_wal_insert_lsn", "pg_current_wal_flush_lsn":
		if t.world.profile.polling.hidesLSNs {
			panic(sqlError{"42501", "permission denied for function " + name})
		}
		if name == "pg_current_wal_flush_lsn" {
			return walStart + 64*lsn(t.commits-int64(len(t.unflushed)))
		}
		return walStart + 64*lsn(t.commits)
	}
	panic(sqlError{notModelled, "no function " + name})
}

const description = `{"SystemID": "7000", "OID": 16400, "Kind": "r", "Parts": ` + parts + `, "Columns": {
	"id": {"Number": 1, "Type": "text", "NotNull": true, "Unique": true, "Indexed": true}, "aggregatetype": {"Number": 2}, "aggregateid": {"Number": 3},
	"type": {"Number": 4}, "payload": {"Number": 5}, "seq": {"Number": 6, "Type": "int8", "NotNull": true, "Unique": true, "Indexed": true},
	"xid": {"Number": 7, "Type": "xid8", "NotNull": true}, "status": {"Number": 8, "Type": "text"}}}`

// execute runs a statement of a process, and reports whether it has written.
func (t *table) execute(p *process, sql string) (result walsender.Result, wrote bool) {
	sql = strings.TrimPrefix(sql, "/* walferry:question */ ")
	begins := func(prefixes ...string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(sql, prefix) })
	}
	switch {
	case begins("set ", "/* walferry:untime */", "select name from walferry_poll.pollers"):
	case strings.Contains(sql, "/* walferry:own */"): // as behind a pooler
	case begins("/* walferry:cascades */"):
		return walsender.Answer(false, false), false
	case begins("lock table "), strings.Contains(sql, "walferry.before"), strings.Contains(sql, "walferry.outboxes"): // there is no key or trigger to guard against
	case begins("select set_config("):
		return t.configure(newParser(t, sql[len("select"):])), false
	case begins("/* walferry:routing */"):
		return walsender.Answer(int(t.nextXID), 1), false
	case begins("/* walferry:locked */"):
		return walsender.Answer("pid 1"), false
	case begins("/* walferry:registry */"): // no reader is registered
		return walsender.Answer(false), false
	case begins("select (select system_identifier"):
		return walsender.Answer("7000", 180000, "shop", false), false
	case begins("/* walferry:timeline */"):
		return walsender.Answer("00000001"), false
	case begins("explain "):
		return walsender.Answer(`Node Type: "Index Scan"`), false
	case begins("select json_build_object('SystemID'"):
		return walsender.Answer(description), false
	case begins("select pg_current_snapshot(), newest.*"): // no row is ignored
		return answer([]string{"snapshot", "id", "pending", "written"}, [][]any{{t.currentSnapshot(), nil, nil, nil}}), false
	case begins("select to_jsonb(p)"):
		return t.recordJSON(), false
	case begins("select "):
		if strings.Contains(sql, " as guard, ") {
			t.reads++
		}
		parser := newParser(t, sql[len("select"):])
		q := parser.query()
		if len(parser.tokens) > 0 {
			parser.expect(";")
		}
		return answer(q.names, q.run()), false
	case begins("with taken as ("):
		return t.take(p, newParser(t, sql[len("with taken as ("):]))
	case begins("do "):
		return result, t.do(unquote(sql[len("do "):]))
	default:
		panic(sqlError{notModelled, sql})
	}
	return result, false
}

// configure runs a SELECT that begins with calls of set_config. Of those, it keeps only the values for blocks of PL/pgSQL.
func (t *table) configure(statement *parser) walsender.Result {
	for statement.accept("set_config", "(") {
		if name := statement.next(); strings.HasPrefix(name, "'walferry.") {
			statement.expect(",")
			t.settings[unquote(name)] = unquote(statement.next())
		}
		statement.skipToClose()
		statement.accept(",")
	}
	if len(statement.tokens) == 0 {
		return walsender.Result{}
	}
	q := statement.query()
	return answer(q.names, q.run())
}

func answer(names []string, rows [][]any) walsender.Result {
	result := walsender.Result{Columns: names}
	for _, row := range rows {
		result.Rows = append(result.Rows, walsender.Answer(row...).Rows[0])
		for i, value := range row {
			if value == nil {
				result.Rows[len(result.Rows)-1][i] = nil
			}
		}
	}
	return result
}

func (t *table) recordJSON() walsender.Result {
	record := maps.Clone(t.record)
	record["progress"], record["held"] = json.RawMessage(record["progress"].(string)), record["expires"].(int64) > time.Now().UnixMicro()
	text, err := json.Marshal(record)
	if err != nil {
		panic(sqlError{"22P02", err.Error()})
	}
	return walsender.Answer(string(text))
}

func (t *table) take(p *process, statement *parser) (result walsender.Result, taken bool) {
	statement.expect("update")
	if len(statement.update()) == 0 {
		return result, false
	}
	t.lease = []tuple{{"name": t.record["name"], "epoch": t.record["epoch"], "server_started": t.started}}
	t.taken(p)
	return t.recordJSON(), true
}

// do runs a block of PL/pgSQL, and reports whether it has written.
func (t *table) do(body string) bool {
	if _, given, ok := strings.Cut(body, "with given as materialized (select * from unnest"); ok {
		given, _, _ = strings.Cut(given, " with ordinality")
		t.mark(transpose(evaluate(newParser(t, given).arguments(), nil)))
		return true
	}
	if strings.Contains(body, "perform from") { // table.Lock
		t.lock()
		return false
	}
	statement := newParser(t, t.settings["walferry.update"])
	statement.expect("update")
	if len(statement.update()) == 0 {
		t.world.struck(&writeFenced)
		panic(sqlError{"WF001", "the lease of walferry has ended"})
	}
	return true
}

// mark marks or deletes the rows with the given xmin and ctid, and skips those that are locked.
func (t *table) mark(given [][]any) {
	if t.world.strikesNow(&markFailed) != nil {
		panic(sqlError{"40P01", "deadlock detected"})
	}
	var result struct {
		Locked  []int
		Changed int
	}
	for n, id := range given {
		i := slices.IndexFunc(t.rows, func(r *row) bool { return !r.marked && id[0] == r.xid && id[1] == r.values["ctid"] })
		switch {
		case i < 0:
			result.Changed++
		case t.rows[i].locks > 0:
			t.world.struck(&rowLocked)
			result.Locked, t.rows[i].skipped = append(result.Locked, n), true
		case t.world.profile.polling.by == "delete":
			t.rows[i].marked, t.rows[i].values = true, nil
		default:
			t.rows[i].marked, t.rows[i].values["status"], t.rows[i].values["xmin"] = true, "sent", t.nextXID
		}
	}
	text, _ := json.Marshal(result)
	t.settings["walferry.marked"] = string(text)
}

// transact answers one message of a process. Time passes before and after its transaction.
func (t *table) transact(application string, statements []string) []walsender.Result {
	latency := t.world.profile.polling.latency
	<-time.After(latency)
	results, wrote := t.atomically(t.world.processNamed(application), statements)
	<-time.After(latency)
	if wrote && t.world.strikesNow(&commitUnanswered) != nil {
		fatal := walsender.Error("08006", "server connection was lost")
		fatal.Severity = "FATAL"
		return []walsender.Result{{Err: fatal}}
	}
	return results
}

func (t *table) atomically(p *process, statements []string) (results []walsender.Result, wrote bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.flush(time.Now().Add(-walWriterDelay))
	t.settings = map[string]string{}
	before := maps.Clone(t.record)
	defer func() {
		cause := recover()
		if cause == nil {
			return
		}
		e, ok := cause.(sqlError)
		if !ok {
			panic(cause)
		}
		if e.code == notModelled {
			t.world.violate("the model of the table does not know this SQL: %s\n%s", e.message, statements[len(results)])
		}
		t.record, results, wrote = before, append(results, walsender.Result{Err: walsender.Error(e.code, "%s", e.message)}), false
	}()
	for _, sql := range statements {
		result, writes := t.execute(p, sql)
		results, wrote = append(results, result), wrote || writes
	}
	if wrote {
		t.commit(t.begin(), true)
		t.judgeProgress()
	}
	return results, wrote
}
