package delivery

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
)

// The topic of a delivered row can be computed again only if its publisher had the present routing. Leaders record
// theirs with the destination, and commands in the notes of their topics.

// routingHash covers the keys that decide the topic of a row. It is "" unless the destination is Kafka: no other has
// identities whose names the routing gives.
func routingHash(db database.DB) string {
	if !db.Sink.IsKafka() {
		return ""
	}
	var tables, namings []string
	for _, n := range db.TopicNamings() {
		if n.Messages {
			continue
		}
		tables = append(tables, n.Name)
		n.Name = ""
		n.Allowed = nil
		text, _ := json.Marshal(n) // marshaling strings cannot fail
		namings = append(namings, string(text))
	}
	if distinct := slices.Compact(slices.Clone(namings)); len(distinct) == 1 { // it does not matter which entry has a table
		tables = nil
		namings = distinct
	}
	return state.Hash(fmt.Appendf(nil, "%q %q", tables, namings))[:16]
}

// routingHolds reports whether a record, which may be nil, has the routing of db, and no earlier release has led since.
func routingHolds(db database.DB, values state.Values, recorded *configchange.Record) bool {
	if recorded == nil || recorded.Routing.Hash == "" {
		return false
	}
	return recorded.Routing.Hash == routingHash(db) && recorded.Routing.Lineage == lineageIn(db, values)
}

// lineageIn returns the Lineage of the stored streak, or "".
func lineageIn(db database.DB, values state.Values) string {
	var r streakRecord
	_ = json.Unmarshal(state.StreakKey.In(values, db.CheckpointKey()), &r) // polling stores none
	return r.Lineage
}

// FollowRouting returns what a leader must record before its first event, and the notes to write after that. values
// must have the leader's streak.
func FollowRouting(ctx context.Context, db database.DB, values state.Values, recorded *configchange.Record) (configchange.Routing, RenewedNotes, error) {
	if routingHolds(db, values, recorded) {
		return recorded.Routing, RenewedNotes{}, nil
	}
	routing := configchange.Routing{Hash: routingHash(db), Lineage: lineageIn(db, values)}
	if routing.Hash == "" {
		return configchange.Routing{}, RenewedNotes{}, nil
	}
	err := db.PG.With(ctx, func(conn *pgx.Conn) error {
		const sql = `/* walferry:routing */ select ` + nextSQL + ` as since, ` + countingSQL + ` as counting`
		return conn.QueryRow(ctx, sql).Scan(&routing.Since, &routing.Counting)
	})
	if err != nil {
		return configchange.Routing{}, RenewedNotes{}, fmt.Errorf("note from which transaction on the topics are chosen as configured: %w", err)
	}
	notes := renewNotes(db.CheckpointKey(), values, routing.Hash)
	hasLed := len(maps.Collect(state.Ends.In(values, db.CheckpointKey()))) > 0
	hasOtherNotes := len(notes.removed) > 0
	if !hasLed && !hasOtherNotes && recorded == nil {
		routing.Since = 0
	}
	return routing, notes, nil
}

// RenewedNotes gives the notes of topics the hash of a new routing, because their writers have published only rows from
// before configchange.Routing.Since. A writer with another routing then has to leave a new note.
type RenewedNotes struct{ added, removed state.Values }

func renewNotes(key string, values state.Values, routing string) RenewedNotes {
	r := RenewedNotes{added: state.Values{}, removed: state.Values{}}
	for former, n := range notesIn(key, values) {
		if n.Routing != routing {
			renewed, value := topicNote(key, n.Identity, routing)
			r.added[renewed] = value
			r.removed[former] = nil
		}
	}
	return r
}

// Write replaces the notes. Each topic has a note at any time, even in a store without transactions.
func (r RenewedNotes) Write(ctx context.Context, store checkpoint.Store) error {
	if len(r.added) == 0 {
		return nil
	}
	if err := store.Write(ctx, r.added); err != nil {
		return err
	}
	return store.Write(ctx, r.removed)
}
