package inbox

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// An event with a serial ID has a key such as 42#h9f6de0187d1c0b0e, from InboxKey of the package consume/event.
// It is stored as two rows: that key, and the bare ID, which programs look for that know only IDs.
// A bare ID without such a key was stored by one of those programs, and stands for every event with that ID.

// The keys of one ID sort between ID#h and ID#i. Letters keep that true in collations that ignore punctuation.
const (
	hashMark    = "#h"
	afterHashes = "#i"
	hashLength  = len(hashMark) + 16
	// serialKey is for both Go and Postgres.
	serialKey = "^-?[0-9]+" + hashMark + "[0-9a-f]{16}$"
)

var isSerialKey = regexp.MustCompile(serialKey).MatchString

// entry is an event as the inbox sees it.
type entry struct {
	id    string // as it was sent, without a hash
	key   string // the row with the hash; empty if there is none
	fresh bool
}

func newEntry(text string) entry {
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
	for _, e := range entries {
		if e.key == "" {
			continue
		}
		// Of the entries that share a new ID, only the first is fresh so far.
		id := bare(e.id)
		newIDs[id] = newIDs[id] || e.fresh
		hasNewID[e.key] = newIDs[id]
	}
	stored, err := b.insertKeys(s, consumer, hasNewID)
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
// For a new ID it reads nothing, so serializable transactions with neighbouring IDs do not conflict.
func (b Inbox) insertKeys(s session, consumer string, hasNewID map[string]bool) (stored map[string]bool, err error) {
	text, err := json.Marshal(hasNewID)
	if err != nil {
		return nil, err
	}
	err = s.query(`WITH stored AS (
			INSERT INTO `+b.name()+` (consumer, id)
			SELECT $1::text, key FROM json_each_text($2::text::json), split_part(key, '#', 1) AS serial
			WHERE value::bool OR (SELECT true FROM `+b.name()+` other WHERE other.consumer = $1::text
				AND other.id > serial || '`+hashMark+`' AND other.id < serial || '`+afterHashes+`'
				AND split_part(other.id::text COLLATE "C", '#', 1) = serial ORDER BY other.id LIMIT 1)
				OR (SELECT true FROM `+b.name()+` bare WHERE bare.consumer = $1::text AND bare.id = serial) IS NULL
			ORDER BY key`+onConflict+` RETURNING id)
		SELECT coalesce(json_object_agg(id, true), '{}')::text FROM stored`, consumer, string(text)).Scan(&text)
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
