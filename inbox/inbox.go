// Package inbox handles each event once in effect, although it may arrive more than once: the event's changes to the database and the
// memory of its ID are committed in one transaction, or neither is. It cannot undo what happens outside of the database, such as a payment or
// an e-mail. Those may happen again, so give the same ID to the other side as its idempotency key.
//
// Create the table with [Inbox.Schema], and call [Inbox.Handle] for each event. [Inbox.Maintain] deletes old IDs.
// Commit the offset after Handle has returned without an error, whether the event was new or not.
//
// Two consumers may get the same event at the same time. One of them then waits until the other's transaction has ended. If that was
// committed, the event is a duplicate. If not, it is handled. Limit the wait by the context, or by Postgres' lock_timeout: then Handle returns an
// error, nothing is decided, and the event must be handled again before those after it.
//
// An ID that one of Debezium's JSON converters has wrapped is the same event as the bare ID.
//
// Pass InboxKey of the package consume/event as the ID, as subscribe.WithInbox does. It adds a hash to a serial ID,
// which another outbox table may use too. The header id alone is enough only if it is unique, as a UUID is.
// A serial ID that was handled without its hash makes every event with that ID a duplicate.
//
// [Inbox.HandleBatch] handles many events in one transaction. [Inbox.HandleSQL] is for database/sql, and [ForTx] is for GORM and sqlx. The
// table must have the key (consumer, id), or these calls fail. Call [Inbox.Check] at startup to find that out early.
//
// # Limits
//
// If the context has a deadline, or the consumer a Config.Timeout, the inbox limits its own transaction: lock_timeout
// is one second longer than that time, and idle_in_transaction_session_timeout two seconds. So the locks of a lost
// machine end by themselves. Lower limits of the session stay, and [Inbox.Seen] and [Transact] set none.
//
// # Connections
//
// If Postgres refuses a write because the session is read-only, the inbox closes that connection of the pool. So a
// consumer continues by itself when the database is writable again. A single connection stays open, and so do those of
// [ForTx] and [Inbox.Seen]. PgBouncer keeps its own connections to the server until server_lifetime or RECONNECT.
//
// With a *pgxpool.Pool, [Inbox.Handle] sends BEGIN and the ID in one batch. A tracer sees them if it is a pgx.BatchTracer.
//
// Behind a PgBouncer without prepared statements, add default_query_exec_mode=exec to the DSN of pgx.
//
// # Why the inbox stores every ID
//
// The last handled offset cannot replace the IDs. An event can arrive again at a higher offset, even with exactly_once delivery: after a
// replay, or because its service wrote it again.
package inbox

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// Inbox remembers which events were handled. The zero value is ready for use. Any number of goroutines may use it.
type Inbox struct {
	// Table is schema.table, without quotes. A name without a schema is in public. Empty: public.inbox.
	Table string
}

// Beginner is a *pgxpool.Pool or a *pgx.Conn. For a transaction of yours there is [Inbox.Seen].
type Beginner interface {
	BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error)
}

// Handle calls fn in a transaction, unless the consumer has handled the event before. It commits if fn returns nil, and rolls back if not. It
// returns true if fn has taken effect, and false with a duplicate or an error. After an error, handle the event again: if it was
// committed after all, for example because the connection broke during COMMIT, it is a duplicate then.
//
// The consumer is the name of what is done with the event, for example billing. Each consumer handles each event. Do not change the name,
// because the new one has handled nothing.
//
// After a serialization failure or a deadlock Handle starts again, at most ten times. So fn may run more than once, and only its
// last transaction has an effect. fn must not commit, and should not wait for other services, because a connection and locks wait with it.
//
// If the database is to blame for an error, the error has a method Unavailable() bool that returns true: fn was not reached, the
// database is full or read-only, or the connection broke and no other works. The test for that may take a second beyond the deadline of ctx.
func (b Inbox) Handle(ctx context.Context, db Beginner, consumer, id string, fn func(tx pgx.Tx) error) (fresh bool, err error) {
	return handle(ctx, b, pgxOpener(withPipelining(db)), consumer, id, fn)
}

func handle[Tx any](ctx context.Context, b Inbox, open opener[Tx], consumer, id string, fn func(Tx) error) (fresh bool, err error) {
	return transact(ctx, open, func(t transaction[Tx]) (bool, error) {
		t.limits = limitsOf(ctx)
		return b.rememberOne(t.session, consumer, id)
	}, fn)
}

// For returns [Inbox.Handle] for one database and consumer. It is the first argument of subscribe.WithInbox.
func (b Inbox) For(db Beginner, consumer string) func(ctx context.Context, id string, fn func(pgx.Tx) error) (fresh bool, err error) {
	return func(ctx context.Context, id string, fn func(pgx.Tx) error) (bool, error) {
		return b.Handle(ctx, db, consumer, id, fn)
	}
}

// HandleBatch is [Inbox.Handle] for many events in one transaction, which is much faster. fn gets the indexes of the IDs that are
// new, in ascending order. An ID that is there twice is new once. If all are duplicates, fn is not called. HandleBatch returns how
// many events have taken effect.
//
// One event that fails rolls all of them back. Then call Handle for each, to find it. consume.NewBatch does that for you.
//
// The column id must have the type text, as in [Inbox.Schema]. HandleBatch does not work with the type uuid.
func (b Inbox) HandleBatch(ctx context.Context, db Beginner, consumer string, ids []string, fn func(tx pgx.Tx, fresh []int) error) (n int, err error) {
	var fresh []int
	_, err = transact(ctx, pgxOpener(db), func(t transaction[pgx.Tx]) (_ bool, err error) {
		fresh, err = b.remember(ctx, t.tx, consumer, ids)
		return len(fresh) > 0, err
	}, func(tx pgx.Tx) error { return fn(tx, fresh) })
	if err != nil {
		return 0, err
	}
	return len(fresh), nil
}

// ForBatch returns [Inbox.HandleBatch] for one database and consumer. It is the first argument of subscribe.WithInboxBatch.
func (b Inbox) ForBatch(db Beginner, consumer string) func(ctx context.Context, ids []string, fn func(pgx.Tx, []int) error) (n int, err error) {
	return func(ctx context.Context, ids []string, fn func(pgx.Tx, []int) error) (int, error) {
		return b.HandleBatch(ctx, db, consumer, ids, fn)
	}
}

// Seen is for those who own their transaction. It returns true if the consumer has handled the event before: then skip it. Otherwise it
// remembers the event, if the transaction commits. After an error, roll back.
func (b Inbox) Seen(ctx context.Context, tx pgx.Tx, consumer, id string) (bool, error) {
	fresh, err := b.rememberOne(pgxSession(ctx, tx), consumer, id)
	return !fresh && err == nil, err
}

// restart runs the transaction again while Postgres ends it to resolve a conflict with others.
func restart(ctx context.Context, transaction func() error) error {
	const attempts = 10
	for n := 1; ; n++ {
		err := transaction()
		if state := sqlState(err); n == attempts || state != "40001" && state != "40P01" {
			return err
		}
		pause(ctx, rand.N(time.Millisecond<<n)) // at random, so that the same transactions do not meet again
		if ctx.Err() != nil {
			return err
		}
	}
}

func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}

// sqlState returns the code of an error of Postgres, by pgx or lib/pq.
func sqlState(err error) string {
	var refused interface{ SQLState() string }
	if !errors.As(err, &refused) {
		return ""
	}
	return refused.SQLState()
}

// explain says what to do about an error of Postgres.
func (b Inbox) explain(action string, err error) error {
	remedy := ""
	switch sqlState(err) {
	case "42501": // insufficient privilege
		remedy = "; its owner can GRANT SELECT, INSERT, DELETE ON " + b.name() + " to the role of this service"
	case "42P10", "23505", "55000": // no such key, a conflict in another key, a deferrable key
		remedy = "; " + b.needsKey()
	case "42804": // datatype mismatch
		remedy = "; batches need IDs as text: " + b.alterToText()
	case "42P01", "3F000": // undefined table or schema
		remedy = "; run Inbox.Schema in a migration"
	}
	return fmt.Errorf("inbox: %s: %w%s", action, err, remedy)
}

func (b Inbox) alterToText() string { return "ALTER TABLE " + b.name() + " ALTER id TYPE text" }

// name returns the quoted name of the table.
func (b Inbox) name() string { return b.nameWith("") }

// nameWith returns the quoted name of the partition with that suffix.
func (b Inbox) nameWith(suffix string) string {
	schema, table, ok := strings.Cut(b.Table, ".")
	switch {
	case b.Table == "":
		schema, table = "public", "inbox"
	case !ok:
		schema, table = "public", b.Table
	}
	return pgx.Identifier{schema, table + suffix}.Sanitize()
}

// Check returns why the table cannot be relied on: it is missing, lacks its key or rights, has another key that events would collide in, or
// forgets its rows in a crash. It writes nothing. Call it when the service starts.
func (b Inbox) Check(ctx context.Context, db Querier) error { return b.checkTable(pgxSession(ctx, db)) }

// CheckSQL is [Inbox.Check] for database/sql.
func (b Inbox) CheckSQL(ctx context.Context, db *sql.DB) error {
	return b.checkTable(sqlSession(ctx, db))
}

func (b Inbox) checkTable(s session) error {
	var plan string
	var unlogged, narrow bool
	err := s.query("EXPLAIN "+b.insert(), nil, nil).Scan(&plan)
	if err == nil {
		err = s.query(`SELECT
			EXISTS (SELECT FROM pg_catalog.pg_class WHERE relpersistence <> 'p' AND (oid = t OR oid IN (SELECT relid FROM pg_partition_tree(t)))),
			EXISTS (SELECT FROM pg_catalog.pg_index JOIN pg_catalog.pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
				WHERE indrelid = t AND indisunique AND attname IN ('consumer', 'id') AND (indnkeyatts = 1 OR NOT indimmediate))
			FROM CAST($1::text AS regclass) t`, b.name()).Scan(&unlogged, &narrow)
	}
	switch {
	case err != nil:
		return b.explain("check the table", err)
	case narrow:
		return fmt.Errorf("inbox: check the table: %s", b.needsKey())
	case unlogged:
		return fmt.Errorf("inbox: %s or a partition of it is UNLOGGED, so a crash would forget all events: ALTER TABLE … SET LOGGED", b.name())
	}
	return nil
}

func (b Inbox) needsKey() string {
	return b.name() + " needs PRIMARY KEY (consumer, id), not deferrable, and no other key on these columns: see Inbox.Schema and Inbox.PartitionedSchema"
}

// onConflict names the key, so that Postgres rejects a table without it, and reports a conflict in any other key.
const onConflict = " ON CONFLICT (consumer, id) DO NOTHING"

func (b Inbox) insert() string {
	return "INSERT INTO " + b.name() + " (consumer, id) VALUES ($1, $2)" + onConflict
}

// rememberOne stores an ID or a key, and reports whether it is new.
func (b Inbox) rememberOne(s session, consumer, id string) (fresh bool, err error) {
	if err := check(consumer, id); err != nil {
		return false, err
	}
	entries := []entry{newEntry(id)}
	entries[0].fresh, err = b.rememberID(s, consumer, entries[0].id)
	if err == nil {
		err = b.rememberKeys(s, consumer, entries)
	}
	if err != nil {
		return false, b.explain("remember an event", err)
	}
	return entries[0].fresh, nil
}

func (b Inbox) rememberID(s session, consumer, id string) (fresh bool, err error) {
	known, err := b.underOtherSchemas(s, consumer, id)
	fresh = len(known) == 0
	for _, form := range forms(id) {
		var inserted int64
		if err == nil {
			inserted, err = b.insertOne(s, consumer, form)
		}
		if err == nil && inserted == 0 {
			fresh, err = false, b.confirm(s, consumer, "$2", "$2::text", form, 1)
		}
	}
	return fresh, err
}

func (b Inbox) insertOne(s session, consumer, id string) (inserted int64, err error) {
	if s.limits == nil {
		return s.exec(b.insert(), consumer, id)
	}
	where, args := s.limits.forInsert(consumer, id)
	return s.exec("INSERT INTO "+b.name()+" (consumer, id) SELECT $1, $2"+where+onConflict, args...)
}

// remember stores IDs or keys, and returns the indexes of those that are new.
func (b Inbox) remember(ctx context.Context, tx pgx.Tx, consumer string, ids []string) (fresh []int, err error) {
	if err := check(consumer, ids...); err != nil {
		return nil, err
	}
	entries := make([]entry, len(ids))
	for i, id := range ids {
		entries[i] = newEntry(id)
	}
	err = b.rememberIDs(ctx, tx, consumer, entries)
	if err == nil {
		err = b.rememberKeys(pgxSession(ctx, tx), consumer, entries)
	}
	if err != nil {
		return nil, b.explain("remember events", err)
	}
	for i, e := range entries {
		if e.fresh {
			fresh = append(fresh, i)
		}
	}
	return fresh, nil
}

// rememberIDs stores the IDs of the entries, and marks the first entry of each new ID as fresh.
func (b Inbox) rememberIDs(ctx context.Context, tx pgx.Tx, consumer string, entries []entry) error {
	ids := make([]string, len(entries))
	for i, e := range entries {
		ids[i] = e.id
	}
	known, err := b.underOtherSchemas(pgxSession(ctx, tx), consumer, ids...)
	if err != nil {
		return err
	}
	isNew, err := b.insertAll(ctx, tx, consumer, ids)
	if err != nil {
		return err
	}
	for i, id := range ids {
		unseen := !slices.Contains(known, id)
		for _, form := range forms(id) {
			unseen = unseen && isNew[form]
			delete(isNew, form) // the same ID again is a duplicate
		}
		entries[i].fresh = unseen
	}
	return nil
}

func (b Inbox) insertAll(ctx context.Context, tx pgx.Tx, consumer string, ids []string) (isNew map[string]bool, err error) {
	var all []string
	for _, id := range ids {
		all = append(all, forms(id)...)
	}
	// In the same order everywhere, two transactions with the same events wait for each other without a deadlock.
	slices.Sort(all)
	all = slices.Compact(all)
	where, args := limitsOf(ctx).forInsert(consumer, all)
	rows, err := tx.Query(ctx, "INSERT INTO "+b.name()+" (consumer, id) SELECT $1, unnest($2::text[])"+where+onConflict+" RETURNING id", args...)
	if err != nil {
		return nil, err
	}
	inserted, err := pgx.CollectRows(rows, pgx.RowTo[string])
	isNew = make(map[string]bool, len(inserted))
	for _, id := range inserted {
		isNew[id] = true
	}
	if old := slices.DeleteFunc(all, func(id string) bool { return isNew[id] }); err == nil && len(old) > 0 {
		err = b.confirm(pgxSession(ctx, tx), consumer, "ANY ($2::text[])", "ANY ($2::text[])", old, len(old))
	}
	return isNew, err
}

// confirm fails unless the consumer has its own rows for IDs that were not inserted. indexed and exact are SQL for ids.
func (b Inbox) confirm(s session, consumer, indexed, exact string, ids any, want int) error {
	var found int
	err := s.query("SELECT count(*) FROM "+b.name()+" WHERE consumer = $1 AND id = "+indexed+
		` AND consumer::text COLLATE "C" = $1::text AND id::text COLLATE "C" = `+exact, consumer, ids).Scan(&found)
	if err == nil && found < want {
		return fmt.Errorf("%s has not stored the ID, and has no row for it: remove triggers, policies and case-insensitive types from that table", b.name())
	}
	return err
}

// forms returns the rows that stand for an ID, in ascending order. If one of Debezium's JSON converters has wrapped it, these are the bare
// ID, which stays the same when the schema changes, and the wrapped one, which programs without this rule look for.
func forms(id string) []string {
	plain := bare(id)
	if plain == id {
		return []string{id}
	}
	return []string{min(plain, id), max(plain, id)}
}

// bare returns an ID without what one of Debezium's JSON converters has added.
func bare(id string) string {
	value := wrapped(id)
	if value == nil {
		return id
	}
	plain := string(value)
	_ = json.Unmarshal(value, &plain) // a number stays as it is
	return plain
}

// wrapped returns the JSON value in an ID from the header converters json and json_schema, and else nil.
func wrapped(id string) json.RawMessage {
	var with struct{ Payload json.RawMessage }
	switch {
	case strings.HasPrefix(id, `"`) && json.Valid([]byte(id)):
		return json.RawMessage(id)
	case strings.HasPrefix(id, `{"schema":{`) && json.Unmarshal([]byte(id), &with) == nil && string(with.Payload) != "null":
		return with.Payload
	}
	return nil
}

// underOtherSchemas returns the wrapped IDs that are stored with any schema, perhaps without their bare form. The query skips through the
// index from one schema to the next.
func (b Inbox) underOtherSchemas(s session, consumer string, ids ...string) (known []string, err error) {
	values := map[string]string{}
	for _, id := range ids {
		if value := wrapped(id); value != nil {
			values[id] = string(value)
		}
	}
	if len(values) == 0 {
		return nil, nil
	}
	text, err := json.Marshal(values)
	if err != nil {
		return nil, err
	}
	err = s.query(`WITH RECURSIVE schemas(prefix) AS (
			SELECT '{"schema":{"a'::text
			UNION ALL SELECT (SELECT substring(id, '^[{]"schema":.*,"payload":') FROM `+b.name()+`
				WHERE consumer = $1 AND id > prefix || 'zzzz' ORDER BY id LIMIT 1) COLLATE "default" FROM schemas WHERE prefix IS NOT NULL)
		SELECT coalesce(json_agg(key), '[]')::text FROM (SELECT * FROM schemas LIMIT 100) s, json_each_text($2::text::json),
			LATERAL (SELECT FROM `+b.name()+` WHERE consumer = $1 AND id = prefix || value || '}' LIMIT 1) stored`, consumer, string(text)).Scan(&text)
	if err == nil {
		err = json.Unmarshal(text, &known)
	}
	return known, err
}

var errBadID = errors.New("inbox: the event has no ID")

// check rejects names that would make different events the same, or that no driver can send.
func check(consumer string, ids ...string) error {
	switch {
	case consumer == "":
		return errors.New("inbox: the consumer has no name")
	case slices.Contains(ids, ""):
		return fmt.Errorf("%w: does the record have the header id?", errBadID)
	case slices.ContainsFunc(ids, func(id string) bool { return strings.Contains(id, "\x00") }):
		return fmt.Errorf("%w that Postgres can store: it has a zero byte", errBadID)
	}
	return nil
}

// An event with a serial ID has a key such as 42#h9f6de0187d1c0b0e, from InboxKey of the package consume/event.
// It is stored as two rows: that key, and the bare ID, which programs look for that know only IDs.
// A bare ID without such a key was stored by one of those programs, and stands for every event with that ID.
//
// The key of a tenant's event continues with #w and the hash without its table. That part is not stored. It names the
// row which the event has if it was handled before walferry named its table.

// The keys of one ID sort between ID#h and ID#i. Letters keep that true in collations that ignore punctuation.
const (
	hashMark    = "#h"
	afterHashes = "#i"
	withoutMark = "#w"
	hashLength  = len(hashMark) + 16
	// serialKey is for both Go and Postgres.
	serialKey = "^-?[0-9]+" + hashMark + "[0-9a-f]{16}$"
)

var isSerialKey = regexp.MustCompile(serialKey).MatchString

// entry is an event as the inbox sees it.
type entry struct {
	id           string // as it was sent, without a hash
	key          string // the row with the hash; empty if there is none
	withoutTable string // the key of the same event without its table; empty if it names none
	fresh        bool
}

func newEntry(text string) entry {
	at := len(text) - hashLength
	if at < 1 || !strings.HasPrefix(text[at:], withoutMark) {
		return entryOfKey(text)
	}

	e := entryOfKey(text[:at])
	e.withoutTable = bare(e.id) + hashMark + text[at+len(withoutMark):]
	if e.key == "" || !isSerialKey(e.withoutTable) {
		return entry{id: text}
	}
	return e
}

func entryOfKey(text string) entry {
	at := len(text) - hashLength
	if at < 1 || !strings.HasPrefix(text[at:], hashMark) {
		return entry{id: text}
	}
	key := bare(text[:at]) + text[at:]
	if !isSerialKey(key) {
		return entry{id: text}
	}
	return entry{id: text[:at], key: key}
}

// rememberKeys stores the keys of the entries that have one, and corrects their field fresh.
// Their IDs must be stored already, and fresh must say which of these were new.
//
// This is a statement of its own, so that it sees the keys of a transaction for whose ID we have waited.
func (b Inbox) rememberKeys(s session, consumer string, entries []entry) error {
	if !slices.ContainsFunc(entries, func(e entry) bool { return e.key != "" }) {
		return nil
	}
	newIDs, hasNewID := map[string]bool{}, map[string]bool{}
	withoutTables := map[string]string{}
	for _, e := range entries {
		_, repeatsEarlierEntry := hasNewID[e.withoutTable]
		if e.key == "" || repeatsEarlierEntry {
			continue
		}
		if e.withoutTable != "" {
			withoutTables[e.key] = e.withoutTable
		}
		// Of the entries that share a new ID, only the first is fresh so far.
		id := bare(e.id)
		newIDs[id] = newIDs[id] || e.fresh
		hasNewID[e.key] = newIDs[id]
	}
	stored, err := b.insertKeys(s, consumer, hasNewID, withoutTables)
	if err != nil {
		return err
	}
	for i, e := range entries {
		if e.key == "" {
			continue
		}
		if e.fresh && !stored[e.key] {
			// The ID had expired before its key. Stored anew, it would outlive the key, and then hide other events.
			_, err := s.exec("DELETE FROM "+b.name()+" WHERE consumer = $1 AND id IN ($2, $3)", consumer, e.id, bare(e.id))
			if err != nil {
				return err
			}
		}
		entries[i].fresh = stored[e.key]
		delete(stored, e.key) // the same key again is a duplicate
	}
	return nil
}

// insertKeys inserts the keys whose ID is new, has another key or has just expired, and returns those that were missing.
// It leaves out a key whose entry in withoutTables is stored. For any other key with a new ID it reads nothing, so
// serializable transactions with neighbouring IDs do not conflict.
func (b Inbox) insertKeys(s session, consumer string, hasNewID map[string]bool, withoutTables map[string]string) (stored map[string]bool, err error) {
	text, err := json.Marshal(hasNewID)
	if err != nil {
		return nil, err
	}
	args, unlessHandled := []any{consumer, string(text)}, ""
	if len(withoutTables) > 0 {
		if text, err = json.Marshal(withoutTables); err != nil {
			return nil, err
		}
		args = append(args, string(text))
		unlessHandled = ` AND key NOT IN (SELECT named.key FROM json_each_text($3::text::json) named
			WHERE (SELECT true FROM ` + b.name() + ` earlier WHERE earlier.consumer = $1::text AND earlier.id = named.value))`
	}

	err = s.query(`WITH stored AS (
			INSERT INTO `+b.name()+` (consumer, id)
			SELECT $1::text, key FROM json_each_text($2::text::json), split_part(key, '#', 1) AS serial
			WHERE (value::bool OR (SELECT true FROM `+b.name()+` other WHERE other.consumer = $1::text
				AND other.id > serial || '`+hashMark+`' AND other.id < serial || '`+afterHashes+`'
				AND split_part(other.id::text COLLATE "C", '#', 1) = serial ORDER BY other.id LIMIT 1)
				OR (SELECT true FROM `+b.name()+` bare WHERE bare.consumer = $1::text AND bare.id = serial) IS NULL)`+unlessHandled+`
			ORDER BY key`+onConflict+` RETURNING id)
		SELECT coalesce(json_object_agg(id, true), '{}')::text FROM stored`, args...).Scan(&text)
	const tooLong, noOperator = "22001", "42883"
	if state := sqlState(err); state == tooLong || state == noOperator {
		// Without the SQLSTATE, because the table is to blame and not the event.
		return nil, fmt.Errorf("%s; serial IDs need a column of text: %s", err.Error(), b.alterToText())
	}
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(text, &stored)
	return stored, err
}

// Schema returns the statement that creates the table, for a migration. The service needs the rights SELECT, INSERT and DELETE.
func (b Inbox) Schema() string {
	return "CREATE TABLE IF NOT EXISTS " + b.name() + ` (
  consumer text COLLATE "C" NOT NULL,
  id text COLLATE "C" NOT NULL,
  handled_at timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (consumer, id)
)`
}

// Maintain forgets the events that were handled longer ago than keep, and returns how many rows that were. Call it once a day, from any number of instances:
// one does it, the others return at once. It deletes at most 14,000 events a second, so that [Inbox.Handle] hardly notices. If it
// fails or is never called, events are still handled once, and the table grows. It needs Postgres 14 or later.
//
// With [Inbox.PartitionedSchema] it creates and drops partitions. Handlers may wait 100 ms for each, or a second if their ID is in the default
// partition. What would take longer is left to the next call. An ID of a partition that is being dropped waits until that has been read.
//
// A duplicate of an event that is forgotten is handled again. So keep an ID while its event exists anywhere:
//
//   - Kafka deletes whole segments, so a record stays for retention.ms plus segment.ms, by default up to 14 days.
//   - A repair, a replay or a backfill can publish any row of the outbox table. Rows stay for the table's option keep in
//     walferry's configuration. Without that option they stay forever, so do not call Maintain.
//   - A dead letter can be replayed until it is deleted.
func (b Inbox) Maintain(ctx context.Context, db Querier, keep time.Duration) (removed int64, err error) {
	m := maintenance{Inbox: b, keep: keep}
	m.query = func(sql string, args ...any) row { return db.QueryRow(ctx, sql, args...) }
	m.exec = func(sql string) error { _, err := db.Exec(ctx, sql); return err }
	return m.run(ctx)
}

// PartitionedSchema is [Inbox.Schema] for many millions of events whose IDs are UUIDv7. The table has a partition for each day of the time
// in the IDs. [Inbox.Maintain] creates them a week ahead and drops old ones, which leaves no work for VACUUM. For that, its role must own the
// table. The table's name may have 54 bytes.
//
// The partition key is the ID, so an ID stays unique across days. An ID without a partition goes to the default partition, and is
// remembered like any other. That is the case for old events, for other kinds of IDs, and if Maintain has not run.
func (b Inbox) PartitionedSchema() string {
	return b.Schema() + fmt.Sprintf(" PARTITION BY RANGE (id);\nCREATE TABLE IF NOT EXISTS %s PARTITION OF %s DEFAULT", b.nameWith("_default"), b.name())
}

// HandleSQL is [Inbox.Handle] for database/sql, with pgx's driver or lib/pq.
func (b Inbox) HandleSQL(ctx context.Context, db *sql.DB, consumer, id string, fn func(tx *sql.Tx) error) (fresh bool, err error) {
	return b.ForSQL(db, consumer)(ctx, id, fn)
}

// ForSQL is [Inbox.For] for database/sql. Limit the pool with SetMaxOpenConns: by default it has no limit.
func (b Inbox) ForSQL(db *sql.DB, consumer string) func(ctx context.Context, id string, fn func(*sql.Tx) error) (fresh bool, err error) {
	once := ForTx(b, consumer, func(ctx context.Context) (*sql.Tx, SQLTx, error) {
		tx, err := db.BeginTx(ctx, nil)
		return tx, tx, err
	})
	return func(ctx context.Context, id string, fn func(*sql.Tx) error) (bool, error) {
		fresh, err := once(ctx, id, fn)
		const unsupported = "0A000" // a standby's answer to the BEGIN READ WRITE of lib/pq
		if state := sqlState(err); state == readOnly || state == unsupported {
			closeNextConnection(ctx, db)
		}
		return fresh, err
	}
}

// SeenSQL is [Inbox.Seen] for database/sql. The transactions of sqlx and bun have the *sql.Tx as field Tx.
func (b Inbox) SeenSQL(ctx context.Context, tx *sql.Tx, consumer, id string) (bool, error) {
	fresh, err := b.rememberOne(sqlSession(ctx, tx), consumer, id)
	return !fresh && err == nil, err
}

// MaintainSQL is [Inbox.Maintain] for database/sql.
func (b Inbox) MaintainSQL(ctx context.Context, db *sql.DB, keep time.Duration) (removed int64, err error) {
	m := maintenance{Inbox: b, keep: keep}
	m.query = func(query string, args ...any) row { return db.QueryRowContext(ctx, query, args...) }
	m.exec = func(query string) error { _, err := db.ExecContext(ctx, query); return err }
	return m.run(ctx)
}
