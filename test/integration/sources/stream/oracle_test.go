package stream

import "github.com/walferry/walferry/internal/testkit/world"

// positions returns the position header of each event of a topic by its id.
func positions(w *world.World, topic string) map[string][]string {
	w.T.Helper()
	positions := map[string][]string{}
	for _, r := range w.Records() {
		if r.Topic == w.Prefix+"."+topic {
			id := world.Header(r, "id")
			positions[id] = append(positions[id], world.Header(r, "walferry-position"))
		}
	}
	return positions
}
