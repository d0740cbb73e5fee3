package wiring

import "sync"

// WarnOfPrefixes returns a value for decode.Config.Unread. It logs each prefix once, and at most ten, because any role can write messages.
func WarnOfPrefixes(o Options) func(prefix []byte) {
	var mu sync.Mutex
	warned := map[string]bool{}
	return func(prefix []byte) {
		mu.Lock()
		defer mu.Unlock()
		if prefix = prefix[:min(len(prefix), 100)]; len(warned) < 10 && !warned[string(prefix)] {
			warned[string(prefix)] = true
			o.Log.Warn().Bytes("prefix", prefix).Msg("logical messages look like events, but are not published, because their prefix is not in the " +
				"option messages: unless another reader takes them, add it, and write these events again")
		}
	}
}
