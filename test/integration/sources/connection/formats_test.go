package connection

import (
	"fmt"

	"github.com/walferry/walferry/internal/testkit/world"
)

// awaitIDs waits until the world's topics have n different events.
func awaitIDs(w *world.World, n int) {
	w.T.Helper()
	world.Await(w.T, "events", func() error {
		ids := map[string]bool{}
		for _, r := range w.Records() {
			ids[world.Header(r, "id")] = true
		}
		if len(ids) != n {
			return fmt.Errorf("%d of %d have arrived", len(ids), n)
		}
		return nil
	})
}
