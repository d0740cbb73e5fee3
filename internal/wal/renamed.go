package wal

import (
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// Before Postgres 16, a walsender does not describe a table again when its schema is renamed. Under a pattern, the
// decoder then skips or routes later rows by the former name. The catalog cannot tell a rename from a new tenant, so a
// session compares the names in the stream with those in the catalog. Either may be ahead, so each change of one is
// compared with the other. Nothing is stored: a walsender that reads the former name again reveals that itself.

// describesRenamedSchemas is the first version of Postgres without this defect.
const describesRenamedSchemas = 160000

var errRenamedSchema = source.Restart(errors.New("this version of Postgres keeps the former name of a renamed schema, " +
	"so rows may have been left out or sent to the former topic, up to now: `walferry repair` publishes them; a new session gets the later ones"))

// schemaWatch finds the tables whose schema has another name in the stream than in the catalog. It wraps the decoder's
// guard, which learns of each description.
type schemaWatch struct {
	decode.Guard
	coverage *coverage

	mu sync.Mutex
	// described has one name for each schema that the stream has given a table, by OID.
	described map[uint32][]replication.Table
	// renamed is true once a difference was found.
	renamed bool
	// until is an LSN after the rename, or 0 if none is known yet.
	until event.LSN
}

// Watches implements decode.Guard. It runs before the table's next row, so no checkpoint proves that row.
func (w *schemaWatch) Watches(r decode.Relation, isSource bool) bool {
	watches := w.Guard.Watches(r, isSource)
	w.mu.Lock()
	defer w.mu.Unlock()
	sameSchema := func(t replication.Table) bool { return t.Schema == r.Schema }
	if !slices.ContainsFunc(w.described[r.OID], sameSchema) {
		w.described[r.OID] = append(w.described[r.OID], replication.Table{Schema: r.Schema, Name: r.Name})
		w.compare(r.OID, w.coverage.publication.Load().Names[r.OID])
	}
	return watches
}

// catalogChanged compares the tables that have got a name. Call it before the proofs follow them.
func (w *schemaWatch) catalogChanged(before, now *replication.Publication) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for oid, name := range now.Names {
		if name != before.Names[oid] {
			w.compare(oid, name)
		}
	}
}

// compare suspends the proofs of a table if the stream has given it another schema than its name has. name is "" if it
// is no outbox table. The caller holds the lock.
func (w *schemaWatch) compare(oid uint32, name string) {
	db := w.coverage.DB
	if name == "" || db.Database.Lists(name) {
		return
	}
	for _, t := range w.described[oid] {
		if strings.HasPrefix(name, t.Schema+".") {
			continue
		}
		w.renamed = true
		w.until = 0
		if streak := w.coverage.streak.Load(); streak != nil {
			streak.Suspend(oid)
		}
		// The totals reveal rows that were skipped, but not those that went to another topic.
		routesIt := func(p config.Outbox) bool { return db.Table(p).Matches(t.Schema, t.Name) }
		if slices.ContainsFunc(db.Database.Patterns, routesIt) {
			w.coverage.totals.Load().Suspend(oid)
		}
		db.Log.Warn().Str("table", name).Str("schema_in_stream", t.Schema).
			Str("hint", "walferry connects again soon. Then `walferry repair` publishes the rows that may be missing").
			Msg("the table has changed its schema, and this version of Postgres may send its rows under the former name")
	}
}

// replaceWalsender ends the session once the slot has passed a rename. Before that, a new walsender would read the
// former name again.
func (w *schemaWatch) replaceWalsender(slot *replication.Slot) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.renamed {
		return
	}
	if w.until == 0 {
		w.until = slot.ServerLSN
	}
	if replication.Reached(slot.Position(), w.until) {
		w.coverage.fail(errRenamedSchema)
	}
}
