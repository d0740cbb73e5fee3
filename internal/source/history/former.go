package history

import (
	"fmt"
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
)

// FormerSources implements decode.Guard for one stream. It refuses to skip what was an event by an earlier configuration, or under an earlier name.
type FormerSources struct {
	*Memory
	// Passed reports whether the event at a position was dealt with before, so that it may be skipped.
	Passed func(event.Position) bool
	// Warn is called once for each table, and for the first prefix, whose rows or messages are skipped although they may be events.
	Warn func(source, why string)
	// Joined, if not nil, fails if a later configuration has a table. It is asked before the first row of a table is skipped.
	Joined func(table string, looksLikeOutbox bool, at event.Position) error
	// New, if not nil, is called before the first event of a new table, unless Memory.See has got that table.
	New func(oid uint32, name string)
	// Lenient turns each refusal into a warning. It is for a reader that confirms nothing.
	Lenient bool

	warned map[uint32]bool // by OID; 0 for messages
}

// Watches implements decode.Guard.
func (g *FormerSources) Watches(r decode.Relation, source bool) bool {
	if source {
		g.mu.Lock()
		defer g.mu.Unlock()
		if name := r.Schema + "." + r.Name; g.cfg.entry(name) != nil {
			if g.New != nil && g.isNew(r.OID, name) {
				g.New(r.OID, name)
			}
			g.note(r.OID, name) // it may be renamed before the catalog is read again
		}
		return false
	}
	return g.Joined != nil || g.refusal(r, event.Position{}) != nil || g.looksLikeOutbox(r)
}

// Row implements decode.Guard.
func (g *FormerSources) Row(r decode.Relation, at event.Position) error {
	if g.warned[r.OID] || g.Passed(at) {
		return nil
	}
	name := r.Schema + "." + r.Name
	ignored := matchesAny(g.cfg.IgnoredTables, name)
	if err := g.refusal(r, at); err != nil {
		return g.refuse(r.OID, "table "+name, ignored, err)
	}
	looksLikeOutbox := g.looksLikeOutbox(r)
	if g.Joined != nil && !ignored {
		if err := g.Joined(name, looksLikeOutbox, at); err != nil {
			return err
		}
	}
	g.markWarned(r.OID)
	if looksLikeOutbox && !ignored {
		g.Warn("table "+name, "it has the columns of an outbox, but its rows are not published: if they are events, add it to outbox, "+
			"and run `walferry repair`. If not, add it to ignore.tables")
	}
	return nil
}

// refuse returns err, unless the events of the source may be skipped.
func (g *FormerSources) refuse(oid uint32, source string, ignored bool, err error) error {
	switch {
	case ignored:
		g.Warn(source, "its events are left out, because the option ignore has it")
	case g.Lenient:
		g.Warn(source, "its events are left out: "+err.Error())
	default:
		return err
	}
	g.markWarned(oid)
	return nil
}

func (g *FormerSources) markWarned(oid uint32) {
	if g.warned == nil {
		g.warned = map[uint32]bool{}
	}
	g.warned[oid] = true
}

// refusal returns the error for a row of a table that was a source, or is meant to be one. For other tables it returns nil.
func (g *FormerSources) refusal(r decode.Relation, at event.Position) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	name := r.Schema + "." + r.Name
	next := fmt.Sprintf("to publish it, add %s to outbox; if that table does not exist any more, as the pattern %q. To give up its rows, add it to ignore.tables. "+
		"Nothing is lost until then (docs/guides/migrations.md)", name, r.Schema+"*."+r.Name)
	switch t, twin := g.byOID[r.OID], g.cfg.twinOf(name); {
	case t != nil && t.name() != name:
		return hint.Errorf(next, "the row at %s is in table %s, which was an outbox under the name %s. outbox has only %s", at, name, t.name(), g.cfg.listed())
	case t != nil, slices.ContainsFunc(g.Periods, func(p period) bool { return matchesAny(p.Tables, name) }):
		return hint.Errorf(next, "the row at %s is in table %s, which an earlier configuration published. outbox has only %s", at, name, g.cfg.listed())
	case twin != "":
		return twinError(name, twin)
	}
	return nil
}

// looksLikeOutbox reports whether a table has all columns that an entry of outbox needs.
func (g *FormerSources) looksLikeOutbox(r decode.Relation) bool {
	return slices.ContainsFunc(g.cfg.Tables, func(e Entry) bool {
		for _, column := range e.Uses {
			if !slices.Contains(r.Columns, column) {
				return false
			}
		}
		return true
	})
}

// Message implements decode.Guard.
func (g *FormerSources) Message(prefix []byte, at event.Position) error {
	g.mu.Lock()
	former := len(prefix) <= decode.MaxPrefix && hasPrefix(g.Prefixes, string(prefix))
	g.mu.Unlock()
	if !former {
		return nil
	}
	ignored := hasPrefix(g.cfg.IgnoredPrefixes, string(prefix))
	if g.warned[0] && (ignored || g.Lenient) || g.Passed(at) {
		return nil
	}
	return g.refuse(0, fmt.Sprintf("prefix %.100q", prefix), ignored, hint.Errorf(
		"to publish it, add its prefix to messages. To give up such messages, add it to ignore.prefixes. Nothing is lost until then (docs/guides/migrations.md)",
		"the logical message at %s has the prefix %.100q, which an earlier configuration published. messages has only %q", at, prefix, g.cfg.Prefixes))
}

func twinError(table, entry string) error {
	return hint.Errorf("in outbox, write the name as the catalog has it: with its capitals, and without quotes. If that table is no outbox, add it to ignore.tables",
		"table %s is not published: outbox has %s, which differs only by case or quotes", table, entry)
}
