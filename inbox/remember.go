package inbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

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
