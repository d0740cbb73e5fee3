package checkpoint

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"
)

// Entry records which LSN was reached at a given time. A slot's entries form its time-to-LSN index, stored alongside the checkpoint. `walferry
// replay` looks up LSNs in it, and `walferry recover` old snapshots. Only Pos, Time, Timeline, SystemID and Snapshot (shortened to "xmin:xmax:") are
// set.
type Entry = Checkpoint

// The time-to-LSN index has one entry per minute for the last two hours, and one per ten minutes before that. Periods without progress have none. A
// week of per-minute entries would take 2.4 MB, and every start reads the indexes of all databases.
const (
	indexKey    = "/t/" // an index entry is stored under checkpoint key + indexKey + minute
	indexFormat = "2006-01-02T15:04Z"
	indexFine   = 2 * time.Hour // how long per-minute index entries are kept
	indexCoarse = 10 * time.Minute
	// IndexKept is how long an entry of the time-to-LSN index is kept, unless Keeper.Kept is longer.
	IndexKept = 7 * 24 * time.Hour
)

// Index returns the time-to-LSN index stored alongside the checkpoint at key, oldest entry first. It skips entries that cannot be parsed.
func Index(values map[string][]byte, key string) (entries []Entry) {
	for _, k := range slices.Sorted(maps.Keys(values)) {
		var e Entry
		if strings.HasPrefix(k, key+indexKey) && json.Unmarshal(values[k], &e) == nil && e.Pos != 0 {
			entries = append(entries, e)
		}
	}
	return entries
}

// minute formats t as the last part of an index entry's key.
func minute(t time.Time) string { return t.UTC().Format(indexFormat) }

// savedKey is part of the key of a named copy of a checkpoint: checkpoint key + savedKey + name.
const savedKey = "/saved/"

// SavedKey returns the store key for a named copy of the checkpoint at key.
func SavedKey(key, name string) string { return key + savedKey + name }

// SavedNames returns the sorted names of the saved copies of the checkpoint at key.
func SavedNames(values map[string][]byte, key string) (names []string) {
	for _, k := range slices.Sorted(maps.Keys(values)) {
		if name, ok := strings.CutPrefix(k, key+savedKey); ok {
			names = append(names, name)
		}
	}
	return names
}

// GapPrefix begins the names of the checkpoints that SaveGap saves.
const GapPrefix = "gap-"

// SaveGap saves a copy of the current checkpoint, named after its timestamp, when the operator accepts that events may be missing. The next
// checkpoint overwrites the original, and `walferry recover --from` needs it to find the events that were never published.
func SaveGap(ctx context.Context, store Store, key string) (name string, err error) {
	value := store.Values()[key]
	c, err := Parse(value)
	if err != nil {
		return "", err
	}
	name = c.GapName()
	saved := SavedKey(key, name)
	if store.Values()[saved] != nil {
		return name, nil // this checkpoint is already saved, or an older one from the same second, which serves recovery as well
	}
	return name, store.Write(ctx, map[string][]byte{saved: value})
}
