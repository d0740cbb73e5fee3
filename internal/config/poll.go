package config

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/config/input"
)

// The values of [Database.Source].
const (
	SourceWAL  = "wal"
	SourcePoll = "poll"
)

// Poll says how a database with source: poll is queried.
type Poll struct {
	// Interval is the time between two polls that find less than a batch: 10ms to 1m. Default 100ms.
	Interval time.Duration `yaml:"interval" default:"100ms"`
	// Batch is the maximum number of rows that one query reads: 1 to 10000. Default 1000.
	Batch int `yaml:"batch" default:"1000"`
	// Notify is a channel. A NOTIFY on it starts a poll at once. It needs a connection without a pooler. Default "": none.
	Notify string `yaml:"notify"`
	// Lease is how long other instances wait for one that has died: 1s to 5m. Default 10s.
	Lease time.Duration `yaml:"lease" default:"10s"`
}

// The values of [ProgressOptions.By].
const (
	BySnapshot  = "snapshot"  // rows are not written to; walferry stores which transactions it has seen
	ByStatus    = "status"    // a column changes from one of Pending to Sent
	ByBoolean   = "boolean"   // a column changes from false or NULL to true
	ByTimestamp = "timestamp" // a column changes from NULL to the time
	ByDelete    = "delete"    // rows are deleted
)

// ProgressOptions say how polling tells the delivered rows of a table from the others. With source: poll, parsing fills in the defaults.
type ProgressOptions struct {
	// By is the way. Default snapshot.
	By string `yaml:"by" enum:"snapshot|status|boolean|timestamp|delete"`
	// Column holds the progress. Its default is xid, status, sent or sent_at, by the way. With delete it is optional, and selects rows by Pending.
	Column string `yaml:"column"`
	// Pending has the values of a status that are to be published. Rows with other values are left alone. Default pending.
	Pending []string `yaml:"pending"`
	// NullIsPending publishes rows whose status is NULL too.
	NullIsPending bool `yaml:"null_is_pending"`
	// Sent is the status that delivered rows get. Default sent.
	Sent string `yaml:"sent"`
	// SentAt is another column, which gets the time when a status or a boolean is set. Default "": none.
	SentAt string `yaml:"sent_at"`
	// Where is an SQL condition that a pending row must also meet. Other rows are held back until they do. Default "": none.
	Where string `yaml:"where"`
}

// Marks reports whether delivered rows are updated or deleted.
func (p *ProgressOptions) Marks() bool { return p.By != "" && p.By != BySnapshot }

// SnapshotOrder is the default of [Outbox.OrderColumn] if progress is kept by snapshot.
const SnapshotOrder = "seq"

// OwnOrder is the order column that `walferry init` gives a new table.
const OwnOrder = "walferry_order"

// InfersOrder reports whether the table's columns decide how commands sort its rows. With the WAL, a table may lack OwnOrder even if
// OrderColumn names it: such a file may have been written without a look at the table.
func (t *Outbox) InfersOrder() bool {
	return t.OrderColumn == "" || t.OrderColumn == OwnOrder && t.Progress.By == ""
}

// Polls reports whether events are found by queries, instead of in the WAL.
func (db *Database) Polls() bool { return db.Source == SourcePoll }

// StateName returns the name that the database's dead letters and decisions are stored under, after Name. It is that of the slot. With polling
// it is a valid name for a slot too, so a later slot of that name finds all that was stored.
func (db *Database) StateName() string {
	if !db.Polls() {
		return db.Slot
	}
	name := "walferry_" + strings.ReplaceAll(db.Name, "-", "_")
	return name[:min(len(name), maxIdentifier-len(retentionSuffix))]
}

const (
	minPoll, maxPoll   = 10 * time.Millisecond, time.Minute
	minLease, maxLease = time.Second, 5 * time.Minute
	maxBatch           = 10_000
)

// source checks the options that depend on where events come from. Call it before the tables are checked.
func (d validator) source(path string, c *Config, db *Database) {
	if db.Polls() {
		d.polling(path, c, db)
		return
	}
	if _, polls := d.nodes[path+".poll"]; polls && db.Slot == "" {
		d.errorf(path+".slot", "is required, unless you add source: poll")
	} else if db.Slot == "" {
		d.errorf(path+".slot", "is required")
	}
	if db.Publication == "" {
		d.errorf(path+".publication", "is required")
	}
	d.must(consistsOf(db.Slot, lower+digits+"_") && len(db.Slot) <= maxIdentifier, path+".slot", "be 1 to 63 of a-z, 0-9 and _")
	d.mustName(isIdentifier(db.Publication), db.Publication, path+".publication", "be a name of 1 to 63 bytes")
	d.catchUp(path, db)
	if db.Poll != defaults[Poll]() {
		d.warnf(path+".poll", "has no effect without source: poll")
	}
	for i := range db.Outbox {
		if !reflect.ValueOf(db.Outbox[i].Progress).IsZero() {
			d.warnf(fmt.Sprintf("%s.outbox[%d].progress", path, i), "has no effect without source: poll: rows are neither marked nor deleted")
		}
	}
}

func (d validator) polling(path string, c *Config, db *Database) {
	for _, key := range []struct {
		name   string
		given  bool
		reason string
	}{
		{"slot", db.Slot != "", "polling has no slot; `walferry switch-to-wal` makes one"},
		{"publication", db.Publication != "", "polling has no publication"},
		{"slot_without_failover", db.SlotWithoutFailover, "polling has no slot"},
		{"messages", slices.ContainsFunc(db.Messages, func(m Messages) bool { return m.Prefix != "" }), "logical messages exist only in the WAL"},
		{"retain", db.Retain != Retain{}, "only a slot keeps WAL; `walferry replay --from-table` replays rows"},
		{"skip_replicated", db.SkipReplicated, "only the WAL says where a row came from"},
		{"catch_up", db.CatchUp != defaults[CatchUp](), "polling reads no WAL"},
		{"ignore.tables", len(db.Ignore.Tables) > 0, "polling reads only the tables of outbox"},
		{"ignore.prefixes", len(db.Ignore.Prefixes) > 0, "logical messages exist only in the WAL"},
	} {
		if key.given {
			d.errorf(path+"."+key.name, "must be left out with source: poll: %s", key.reason)
		}
	}
	if c.ExactlyOnce() {
		d.errorf("delivery", "must be at_least_once with source: poll: the progress of polling is in Postgres, and cannot be committed with the events")
	}
	if len(db.Outbox) == 0 {
		d.errorf(path+".outbox", "must list a table with source: poll")
	}
	p := db.Poll
	d.must(minPoll <= p.Interval && p.Interval <= maxPoll, path+".poll.interval", "be from %v to %v", minPoll, maxPoll)
	d.must(1 <= p.Batch && p.Batch <= maxBatch, path+".poll.batch", "be from 1 to %d", maxBatch)
	d.mustName(p.Notify == "" || isIdentifier(p.Notify), p.Notify, path+".poll.notify", "be the name of a channel, 1 to 63 bytes")
	d.must(minLease <= p.Lease && p.Lease <= maxLease, path+".poll.lease", "be from %v to %v", minLease, maxLease)
	for i := range db.Outbox {
		at, t := fmt.Sprintf("%s.outbox[%d]", path, i), &db.Outbox[i]
		if strings.Contains(t.Table, "*") {
			d.errorf(at+".table", "must have no * with source: poll: each table costs a query in each poll, so list the tables")
		}
		if len(t.FormerColumns) > 0 {
			d.errorf(at+".former_columns", "must be left out with source: poll: a query finds each row under the present names of its columns")
		}
		d.progress(at+".progress", t)
	}
}

// progress checks how a polled table keeps its progress, and fills in the defaults.
func (d validator) progress(path string, t *Outbox) {
	p := &t.Progress
	p.By = cmp.Or(p.By, BySnapshot)
	p.Column = cmp.Or(p.Column, map[string]string{BySnapshot: "xid", ByStatus: "status", ByBoolean: "sent", ByTimestamp: "sent_at"}[p.By])
	d.mustName(p.Column == "" || isIdentifier(p.Column), p.Column, path+".column", columnName)
	d.mustName(p.SentAt == "" || isIdentifier(p.SentAt) && p.SentAt != p.Column, p.SentAt, path+".sent_at", "be the name of another column")
	p.Where = strings.TrimSpace(p.Where)
	d.must(!strings.ContainsRune(p.Where, 0), path+".where", "have no NUL character")
	status := p.By == ByStatus || p.By == ByDelete && p.Column != ""
	for _, key := range []struct {
		name           string
		given, applies bool
		needs          string
	}{
		{"pending", len(p.Pending) > 0, status, "by: status, or by: delete with a column"},
		{"null_is_pending", p.NullIsPending, status, "by: status, or by: delete with a column"},
		{"sent", p.Sent != "", p.By == ByStatus, "by: status"},
		{"sent_at", p.SentAt != "", p.By == ByStatus || p.By == ByBoolean, "by: status or by: boolean"},
		{"where", p.Where != "", p.Marks(), "by: status, boolean, timestamp or delete: a snapshot passes each row only once"},
	} {
		if key.given && !key.applies {
			d.errorf(path+"."+key.name, "needs %s", key.needs)
		}
	}
	if status && len(p.Pending) == 0 && !p.NullIsPending {
		p.Pending = []string{"pending"}
	}
	if p.By == ByStatus {
		if p.Sent = cmp.Or(p.Sent, "sent"); slices.Contains(p.Pending, p.Sent) {
			d.errorf(path+".sent", "must not be among pending: each row would be published again and again")
		}
	}
	if p.By == BySnapshot {
		t.OrderColumn = cmp.Or(t.OrderColumn, SnapshotOrder)
	}
	if p.Marks() && p.By != ByDelete && slices.Contains(t.Columns[:], p.Column) {
		d.errorf(path+".column", "must be none of columns: walferry changes it")
	}
	if p.By == ByDelete && slices.ContainsFunc(slices.Collect(maps.Values(t.OnPoisonKind)), isClaimCheck) {
		d.errorf(path+".by", "must not be delete with claim_check: consumers read the payload from the row")
	}
}

func isClaimCheck(policy string) bool {
	_, ok := input.Choice(policy, ClaimCheck)
	return ok
}
