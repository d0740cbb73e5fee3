package delivery

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state"
)

// An acknowledgement proves delivery only while the topic that gave it exists. The identities of those topics are
// stored in two places: in the ends that the bridge writes with its progress, and in a note for each topic that has got
// events in another way.

// note is a value of state.Topics.
type note struct {
	broker.Identity
	// Routing is the routingHash of the writer, or "" if that is not known.
	Routing string `json:"routing,omitempty"`
}

func topicNote(key string, t broker.Identity, routing string) (string, []byte) {
	value, _ := json.Marshal(note{Identity: t, Routing: routing}) // marshaling strings cannot fail
	return state.Topics.Key(state.Hash(value)[:16]).Of(key), value
}

// Noting returns cfg for a sink that notes each topic before it sends an event there. Use it if the sink's events count
// as delivered, and its ends are not stored together with that fact.
func Noting(db database.DB, cfg broker.Config) broker.Config {
	store := db.Store
	if store == nil {
		return cfg
	}
	routing := routingHash(db)
	var stored state.Values
	noted := map[broker.Identity]bool{}
	cfg.Using = func(ctx context.Context, t broker.Identity) (err error) {
		if noted[t] {
			return nil
		}
		if stored == nil {
			stored, err = store.Read(ctx)
		}
		if key, value := topicNote(db.CheckpointKey(), t, routing); err == nil && stored[key] == nil {
			err = state.Put(ctx, store, key, value)
		}
		if err != nil {
			return fmt.Errorf("note the identity of %s in %s: %w", Title(t), store.Place(), err)
		}
		noted[t] = true
		return nil
	}
	return cfg
}

// NotingIfPossible is Noting for a command that must also publish without the right to write to the store. It tells
// failed of the first note that cannot be written, and then tries no other.
func NotingIfPossible(db database.DB, cfg broker.Config, failed func(error)) broker.Config {
	note := Noting(db, cfg).Using
	cfg.Using = func(ctx context.Context, t broker.Identity) error {
		if note == nil {
			return nil
		}
		if err := note(ctx, t); err != nil {
			note = nil
			failed(err)
		}
		return nil
	}
	return cfg
}

// Title returns what people call a topic or a stream.
func Title(t broker.Identity) string {
	if kind, name, ok := strings.Cut(t.Name, ":"); ok {
		return kind + " " + name
	}
	return "topic " + t.Name
}

// notesIn returns the notes among values, by their keys.
func notesIn(key string, values state.Values) map[string]note {
	notes := map[string]note{}
	for name, value := range state.Topics.In(values, key) {
		var n note
		if json.Unmarshal(value, &n) == nil && n.ID != "" {
			notes[state.Topics.Key(name).Of(key)] = n
		}
	}
	return notes
}

// notedTopics returns the topics of which values has a note, each once.
func notedTopics(key string, values state.Values) []broker.Identity {
	topics := map[broker.Identity]bool{}
	for _, n := range notesIn(key, values) {
		topics[n.Identity] = true
	}
	return slices.Collect(maps.Keys(topics))
}

// usedTopics returns the topics that have acknowledged events according to values. It returns none if the broker cannot
// be asked about them.
func usedTopics(db database.DB, values state.Values) []broker.Identity {
	b, ok := db.Broker.(broker.Readable)
	if !ok {
		return nil
	}
	topics := notedTopics(db.CheckpointKey(), values)
	for name, value := range state.Ends.In(values, db.CheckpointKey()) {
		topics = append(topics, b.Acknowledged(name, value)...)
	}
	slices.SortFunc(topics, func(a, b broker.Identity) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return slices.Compact(topics)
}

// lookUpTopics asks the broker about topics. present has the topics that may still exist, with their present IDs, and
// gone has the topics that may be deleted. If the broker does not tell, a topic is in both lists, and is Hidden in
// gone. present also has the Kafka topics that have replaced deleted ones.
func lookUpTopics(ctx context.Context, db database.DB, values state.Values, topics []broker.Identity) (present, gone []broker.Identity, _ error) {
	if len(topics) == 0 {
		return nil, nil, nil
	}
	reader, err := db.NewReader(ctx, broker.Patience{Timeout: time.Minute})
	if reader == nil {
		return topics, nil, err
	}
	defer reader.Close()
	var names []string
	for _, t := range topics {
		names = append(names, t.Name)
	}
	slices.Sort(names)
	now, err := reader.IDs(ctx, slices.Compact(names))
	if err != nil {
		return nil, nil, fmt.Errorf("check that the topics of delivered events still exist: %w", err)
	}
	for _, t := range topics {
		id := now[t.Name]
		exists := id == t.ID
		if r, ok := reader.(broker.Recognizer); ok && !exists {
			exists, err = r.Recognize(ctx, t, state.Ends.Key(t.Name).In(values, db.CheckpointKey()))
		}
		switch {
		case err != nil:
			return nil, nil, fmt.Errorf("check that %s still exists: %w", Title(t), err)
		case exists:
			present = append(present, broker.Identity{Name: t.Name, ID: id})
		case id == "":
			present = append(present, t)
			gone = append(gone, broker.Identity{Name: t.Name, ID: t.ID, Hidden: true})
		case id != broker.Deleted && db.Sink.IsKafka():
			present = append(present, broker.Identity{Name: t.Name, ID: id})
			gone = append(gone, t)
		default:
			gone = append(gone, t)
		}
	}
	return present, gone, nil
}

func without(topics, others []broker.Identity) []broker.Identity {
	return slices.DeleteFunc(slices.Clone(topics), func(t broker.Identity) bool { return slices.Contains(others, t) })
}

// TopicChanges says what has become of the topics that have acknowledged events.
type TopicChanges struct {
	lost []broker.Identity
	// successors have the names of lost topics now. They may be copies, with events that walferry never sent to them.
	successors []broker.Identity
}

// LostTopics returns the value for Settlement.Cover. Call it before the Settlement's snapshot is taken: the lost topics
// then have no row that it does not see.
func LostTopics(ctx context.Context, db database.DB) (TopicChanges, error) {
	store := db.Store
	if store == nil {
		return TopicChanges{}, nil
	}
	values, err := store.Read(ctx)
	if err != nil {
		return TopicChanges{}, err
	}
	present, gone, err := lookUpTopics(ctx, db, values, usedTopics(db, values))
	settled := settledLosses(db.CheckpointKey(), values)
	deleted := map[string]bool{}
	for i, t := range gone {
		deleted[t.Name] = !t.Hidden
		t.Hidden = false
		if slices.Contains(settled, t) { // its deletion was seen before the right to describe it was revoked
			gone[i] = t
		}
	}
	successors := slices.DeleteFunc(present, func(t broker.Identity) bool { return !deleted[t.Name] })
	return TopicChanges{lost: gone, successors: slices.Compact(successors)}, err
}

// noteCopies notes topics that may have events which walferry never sent to them. A copy has the events of all writers
// of its original, so it also gets a note with the routing of each.
func noteCopies(ctx context.Context, db database.DB, stored state.Values, copies []broker.Identity) error {
	routings := map[string][]string{}
	for _, n := range notesIn(db.CheckpointKey(), stored) {
		routings[n.Name] = append(routings[n.Name], n.Routing)
	}
	own := routingHash(db)
	for _, t := range copies {
		all := append([]string{own}, routings[t.Name]...)
		slices.Sort(all)
		for _, routing := range slices.Compact(all) {
			key, value := topicNote(db.CheckpointKey(), t, routing)
			if stored[key] != nil {
				continue
			}
			if err := state.Put(ctx, db.Store, key, value); err != nil {
				return fmt.Errorf("note the identity of %s in %s: %w", Title(t), db.Store.Place(), err)
			}
		}
	}
	return nil
}

// settledLosses returns the lost topics that a Settlement has covered.
func settledLosses(key string, values state.Values) []broker.Identity {
	var (
		r streakRecord
		s Settlement
	)
	// A value that is missing or unreadable settles nothing.
	_ = json.Unmarshal(state.StreakKey.In(values, key), &r)
	_ = json.Unmarshal(state.SettledKey.In(values, key), &s)
	return slices.Concat(r.Lost, s.Lost)
}

// DeletedTopics returns the topics with a note that are certainly deleted, and whose events are neither repaired nor
// settled.
func DeletedTopics(ctx context.Context, db database.DB, values state.Values) ([]broker.Identity, error) {
	key := db.CheckpointKey()
	_, lost, err := lookUpTopics(ctx, db, values, without(notedTopics(key, values), settledLosses(key, values)))
	return slices.DeleteFunc(lost, func(t broker.Identity) bool { return t.Hidden }), err
}

// HandOver passes on what e knows of topics to db, which continues with another checkpoint. s must owe each row that e
// does not prove. HandOver completes s, and returns the values to store for db.
func (e *Evidence) HandOver(db database.DB, s *Settlement) state.Values {
	s.Lost = slices.Concat(e.streak.Lost, e.lost)
	s.Assumed = e.streak.Assumed
	values := state.Values{}
	for _, t := range e.topics {
		key, value := topicNote(db.CheckpointKey(), t, "")
		values[key] = value
	}
	return values
}
