package state

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
)

// Unreadable returns the sorted keys of the values that are not what this version stores there. walferry ignores such values, and never
// deletes them. key is that of the checkpoint. Kinds of keys that this version does not know belong to a later one.
func Unreadable(values Values, key string) (keys []string) {
	for _, k := range slices.Sorted(maps.Keys(values)) {
		rest, isBeside := strings.CutPrefix(k, key+"/")
		if !isBeside { // the checkpoint itself, whose database may be named like a family
			continue
		}
		kind, name, _ := strings.Cut(rest, "/")
		var fields struct {
			ID        string
			Next      []int64
			Requested time.Time
		}
		ok := json.Unmarshal(values[k], &fields) == nil
		switch Family("/" + kind + "/") {
		case Index:
			_, err := time.Parse("2006-01-02T15:04Z", name)
			ok = err == nil && len(checkpoint.Index(Values{k: values[k]}, key)) > 0
		case Saved:
			_, err := checkpoint.Parse(values[k])
			ok = err == nil
		case Replays:
			ok = ok && fields.ID == name
		case Ends, "/retry/", "/retried/", "/streak/", "/settled/", "/sources/":
		case Asides:
			ok = false
		default:
			ok = true
		}
		if !ok {
			keys = append(keys, k)
		}
	}
	return keys
}
