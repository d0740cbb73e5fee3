package instance

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// List has the instances of one database, in the order of their starts.
type List []Instance

// missedBeats is how many signs of life an instance may miss before it is silent.
const missedBeats = 2

// heartbeats is the result of state.Heartbeater.Heartbeats.
type heartbeats = map[string]time.Time

// Read returns the values of db's store, and the instances among them.
func Read(ctx context.Context, db database.DB) (state.Values, List, error) {
	values, all, err := readAll(ctx, db)
	return values, all.withoutRestarted(), err
}

func readAll(ctx context.Context, db database.DB) (state.Values, List, error) {
	values, err := db.Store.Read(ctx)
	if err != nil {
		return nil, nil, err
	}
	notes, err := db.Store.Notes() // it connects only when it is used
	if err != nil {
		return nil, nil, err
	}
	defer notes.Close()
	beats, err := readHeartbeats(ctx, notes, values, db.CheckpointKey())
	if err != nil {
		return nil, nil, err
	}
	return values, parse(values, db.CheckpointKey(), beats, time.Now()), nil
}

// readHeartbeats returns nil if the store has no heartbeats.
func readHeartbeats(ctx context.Context, notes state.Notes, values state.Values, base string) (heartbeats, error) {
	var keys []string
	for id := range state.Instances.In(values, base) {
		keys = append(keys, keyOf(id, base))
	}
	if p, ok := notes.(state.Heartbeater); ok && keys != nil {
		return p.Heartbeats(ctx, keys)
	}
	return nil, nil
}

func keyOf(id, base string) string { return state.Instances.Key(id).Of(base) }

// parse ignores the records that it cannot read.
func parse(values state.Values, base string, beats heartbeats, now time.Time) (l List) {
	for id, value := range state.Instances.In(values, base) {
		var i Instance
		if json.Unmarshal(value, &i.Record) != nil || i.ID != id {
			continue
		}
		heartbeat, asked := beats[keyOf(id, base)]
		seen := cmp.Or(heartbeat, i.Written) // a heartbeat has a monotonic reading, which UTC removes
		i.Seen = seen.UTC()
		i.disconnected = asked && heartbeat.IsZero()
		i.Silent = i.disconnected || now.Sub(seen).Seconds() > missedBeats*i.Every
		i.advance(now)
		l = append(l, i)
	}
	for n, i := range l {
		l[n].Silent = i.Silent || slices.ContainsFunc(l, func(o Instance) bool { return o.replaces(i, now) })
	}
	return l.sorted()
}

// handOver is how long a live instance may take to record that it no longer leads.
const handOver = 2 * time.Second

// restarted reports whether l has a later process with the address and the pid of old, as after the restart of a container.
// People could not tell the two apart.
func (l List) restarted(old Instance) bool {
	return slices.ContainsFunc(l, func(i Instance) bool { return i.PID == old.PID && i.tookAddressOf(old) })
}

func (l List) withoutRestarted() List { return slices.DeleteFunc(slices.Clone(l), l.restarted) }

func (l List) sorted() List {
	slices.SortFunc(l, func(a, b Instance) int { return cmp.Or(a.Started.Compare(b.Started), cmp.Compare(a.ID, b.ID)) })
	return l
}

// With returns a copy of l in which i takes the place of its record.
func (l List) With(i Instance) List {
	return append(slices.DeleteFunc(slices.Clone(l), i.Is), i).sorted()
}

// Live returns the instances that are not silent.
func (l List) Live() List {
	return slices.DeleteFunc(slices.Clone(l), func(i Instance) bool { return i.Silent })
}

// Find returns the first instance for which is returns true, or nil.
func (l List) Find(is func(Instance) bool) *Instance {
	if n := slices.IndexFunc(l, is); n >= 0 {
		return &l[n]
	}
	return nil
}

// Speaker returns the live instance that knows best whether events move, or nil. hold is nil if the source was not asked.
func (l List) Speaker(hold *source.Hold) (best *Instance) {
	highest := 0
	for _, i := range l.Live() {
		rank := i.rank(hold)
		if rank > highest || rank == highest && best != nil && i.Leads() && i.Status.Since.After(best.Status.Since) {
			best, highest = &i, rank
		}
	}
	return best
}

// differing describes the values that the live instances have for something, or returns "" if they have the same.
func (l List) differing(value func(Instance) string) string {
	var all []string
	live, differ := l.Live(), false
	for _, i := range live {
		all, differ = append(all, i.Name()+" has "+value(i)), differ || value(i) != value(live[0])
	}
	if !differ {
		return ""
	}
	return finding.Some(all)
}

// Drift describes the configurations of live instances that differ, or returns "". Those of different versions cannot be compared.
func (l List) Drift() string {
	for _, i := range l {
		same := slices.DeleteFunc(slices.Clone(l), func(o Instance) bool { return o.Version != i.Version })
		if text := same.differing(func(o Instance) string { return o.Config }); text != "" {
			return "the instances have different configurations: " + text
		}
	}
	return ""
}

// Check is the name of the findings about instances.
const Check = "instances"

// Findings returns the failed reloads of the live instances, and what differs between them.
func (l List) Findings() (found finding.List) {
	for _, i := range l.Live() {
		if i.Reload.Failed() {
			found.Add(finding.Warning, Check, "the last reload of "+i.Name()+" has failed: "+i.Reload.Error,
				"it still uses its earlier configuration", "correct the cause, and run", "walferry reload")
		}
	}
	if text := l.Drift(); text != "" {
		found.Add(finding.Warning, Check, text, "a takeover may change what is published", "give them the same file, and run", "walferry reload")
	}
	if text := l.differing(func(i Instance) string { return i.Version }); text != "" {
		found.Add(finding.Note, Check, "the instances have different versions: "+text, "their configurations cannot be compared")
	}
	return found
}

// Sentence returns a finding about instances as one line. Its cure, if it has one, is an introduction and a command.
func Sentence(f finding.Finding) string {
	text := f.Found + "; " + f.Why
	if len(f.Cure) > 0 {
		text += " (hint: " + strings.Join(f.Cure, " `") + "`)"
	}
	return text
}
