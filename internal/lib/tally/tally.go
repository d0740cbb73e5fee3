// Package tally counts events by topic in bounded memory. Rows choose their topics, so there may be one for each key.
package tally

// Others stands for all topics that are counted together.
const Others = "(other topics)"

// MaxTopics is how many topics a command counts separately.
const MaxTopics = 1000

// Name returns the key of counts under which a topic is counted.
func Name[V any](counts map[string]V, topic string) string {
	if _, known := counts[topic]; known || len(counts) < MaxTopics {
		return topic
	}
	return Others
}
