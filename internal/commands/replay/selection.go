package replay

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Selection restricts a replay to the events that meet all of its conditions. It is stored with the State.
type Selection struct {
	IDs     []string `json:"ids,omitempty"`
	Topics  []string `json:"topics,omitempty"`     // patterns for the original topics
	Table   string   `json:"table,omitempty"`      // schema.table
	KeyHash string   `json:"key_sha256,omitempty"` // the key itself is not stored, because it may be personal data

	key []byte
}

// SetKey selects the events with a key.
func (s *Selection) SetKey(key []byte) { s.key, s.KeyHash = key, state.Hash(key) }

// splitsKeys reports whether s, which may be nil, can select an event without the others of its key and topic.
func (s *Selection) splitsKeys() bool { return s != nil && (len(s.IDs) > 0 || s.Table != "") }

// arguments returns s, which may be nil, as flags. It has a placeholder for the key, which may be personal data.
func (s *Selection) arguments() (words []string) {
	if s == nil {
		return nil
	}
	for _, id := range s.IDs {
		words = append(words, "--id", id)
	}
	for _, topic := range s.Topics {
		words = append(words, "--topic", topic)
	}
	if s.Table != "" {
		words = append(words, "--table", s.Table)
	}
	if s.KeyHash != "" {
		words = append(words, "--key", "KEY")
	}
	return words
}

// narrow lets Postgres leave out most rows that s, which may be nil, does not select.
func (s *Selection) narrow(ctx context.Context, snapshot *table.Snapshot, all []table.Query) (queries []table.Query, _ error) {
	if s == nil {
		return all, nil
	}
	for _, q := range all {
		if s.Table != "" && s.Table != q.Table.Schema+"."+q.Table.Name {
			continue
		}
		conditions := []string{"false"}
		for _, id := range s.IDs {
			one, possible, err := snapshot.WithID(ctx, q, id)
			if err != nil {
				return nil, err
			}
			if possible {
				conditions = append(conditions, one.Where)
			}
		}
		if len(s.IDs) > 0 {
			q.Where = strings.Join(conditions, " or ")
		} else if s.key != nil {
			var err error
			if q, err = table.WithKey(ctx, snapshot, q, s.key); err != nil {
				return nil, err
			}
		}
		queries = append(queries, q)
	}
	return queries, nil
}

// selector applies a Selection to the events of one replay.
type selector struct {
	*Selection
	router  *route.Router // without a topic prefix
	tables  []string      // by index in IDs: where that id was found
	waiting int           // see selectsRow
}

func newSelector(s *Selection, db database.DB) *selector {
	if s == nil {
		return nil
	}
	return &selector{Selection: s, router: route.New(db.RouteConfig()), tables: make([]string, len(s.IDs))}
}

// has reports whether ev is selected. It fails if its id was also found in another table. An event without a valid topic counts for all topics,
// because it holds back its key in all.
func (s *selector) has(ev *decode.Event) (bool, error) {
	if s == nil {
		return true, nil
	}
	ref := route.Ref(ev, "")
	i := slices.IndexFunc(s.IDs, func(id string) bool { return table.SameID(id, ref.ID) })
	if i < 0 && len(s.IDs) > 0 || s.Table != "" && s.Table != ref.Table || !s.hasKey(ev) || !s.hasTopic(ev) {
		return false, nil
	}
	if i < 0 {
		return true, nil
	}
	where := cmp.Or(ref.Table, "a logical message")
	if s.tables[i] != "" && s.tables[i] != where {
		return false, hint.Errorf("choose one with --table, --topic or --key", "the id %q is ambiguous: it occurs in %s and in %s", s.IDs[i], s.tables[i], where)
	}
	s.tables[i] = where
	return true, nil
}

func (s *selector) hasKey(ev *decode.Event) bool {
	if s.KeyHash == "" {
		return true
	}
	key, _ := s.router.Key(ev) // nil if it cannot be read
	return key != nil && state.Hash(key) == s.KeyHash
}

func (s *selector) hasTopic(ev *decode.Event) bool {
	if len(s.Topics) == 0 || ev.Layout == nil {
		return true
	}
	topic, err := s.router.Topic(ev)
	return err != nil || route.Allows(s.Topics, topic)
}

// selectsRow is selector.has for a row. It leaves out one that could overtake earlier events of its key, because the bridge has not yet passed it.
func (r *run) selectsRow(row *table.Row) (bool, error) {
	if row.Unsent { // it has no values, and is reported as skipped
		return true, nil
	}
	selected, err := r.selector.has(&row.Event)
	if !selected || !r.Target.InPlace || r.evidence == nil || !r.Selection.splitsKeys() {
		return selected, err
	}
	known, err := r.evidence.Row(row)
	if known == delivery.Waiting {
		r.selector.waiting++
	}
	return err == nil && known != delivery.Waiting, err
}

// mayBeAmbiguous reports whether the ids must be looked for before anything is published.
func (o Options) mayBeAmbiguous() bool {
	db := o.DB.Database
	several := len(db.Outbox) > 1 || len(db.Patterns) > 0 || slices.ContainsFunc(db.Messages, func(m config.Messages) bool { return m.Prefix != "" })
	return several && !o.whole.several && !o.DryRun && o.Selection != nil && len(o.Selection.IDs) > 0 && o.Selection.Table == ""
}

// probe returns the options of a silent dry run.
func (o Options) probe() Options {
	o.DryRun, o.Lines, o.Rate, o.Say, o.Note, o.Progress = true, io.Discard, 0, func(string) {}, nil, nil
	o.probing = true
	return o
}

// checkSelected fails if a complete replay has not found what was asked for. A resumed one may have sent it earlier.
func (r *run) checkSelected() error {
	s := r.selector
	if s == nil || r.whole.resumed {
		return nil
	}
	place, advice := "this range of the WAL", "choose an earlier start, or --from-table"
	if r.stream == nil {
		place, advice = "the outbox tables", "if the rows are deleted, the WAL may still have the events: `walferry replay window`"
	}
	if r.DB.ReadsTables {
		advice = "with polling, deleted rows cannot be replayed"
	}
	for _, id := range s.IDs {
		first := slices.IndexFunc(s.IDs, func(other string) bool { return table.SameID(id, other) })
		r.report.tablesOfIDs = append(r.report.tablesOfIDs, s.tables[first])
		if s.tables[first] == "" && !r.whole.several {
			return hint.Errorf(advice, "no selected event in %s has the id %q", place, id)
		}
	}
	var unmatched error
	switch {
	case s.waiting > 0:
		return hint.Errorf("`walferry find` shows the state of an event",
			"%d {row was|rows were} left out, because no checkpoint covers {it|them} yet: the bridge publishes {it|them} in order", s.waiting)
	case r.report.Events == 0 && r.out.Counts[delivery.Ignored] > 0:
		unmatched = hint.Errorf("remove the entry from ignore.topics first", "nothing was replayed: %d selected {event is|events are} ignored", r.out.Counts[delivery.Ignored])
	case r.report.Events == 0 && r.out.Counts[delivery.LeftOut] > 0:
		toSend := "insert a copy with a new id"
		if r.DB.ReadsTables {
			toSend = "give it a pending status"
		}
		unmatched = hint.Errorf("to publish such a row, "+toSend+". To see it, use --to stdout",
			"nothing was replayed: %d selected {row has|rows have} a status that is neither pending nor sent", r.out.Counts[delivery.LeftOut])
	case r.report.Events == 0:
		unmatched = hint.Errorf(advice, "nothing in %s matches the selection and can be replayed", place)
	}
	if r.whole.several { // another entry may have the events
		r.report.unmatched = unmatched
		return nil
	}
	return unmatched
}
