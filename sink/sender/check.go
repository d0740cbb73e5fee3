package sender

import (
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/route"
)

// CheckTopics adds a finding for each pattern of topics that no endpoint takes. It needs only the topics of the endpoints.
func (d Destination[T]) CheckTopics(k *finding.Broker, topics []string) {
	uncovered := slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
		return slices.ContainsFunc(d.Endpoints, func(e Endpoint[T]) bool { return route.Allows(e.Topics, topic) })
	})
	slices.Sort(uncovered)
	why := fmt.Sprintf("an event that no %s takes halts its database, or becomes a dead letter", d.Noun)
	cure := fmt.Sprintf("add the topic to one %s of %s, or to ignore.topics", d.Noun, d.Key)
	for _, topic := range slices.Compact(uncovered) {
		if strings.Contains(topic, "*") {
			k.Suspect("topics", "no "+d.Noun+" takes all of "+topic, why, cure+", or list the topics that occur in allowed_topics")
		} else {
			k.Add(finding.Failure, "topics", "no "+d.Noun+" takes "+topic, why, cure)
		}
	}
}
