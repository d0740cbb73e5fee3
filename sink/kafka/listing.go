package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

const (
	// listAfter is how many requests about single topics must follow each other before a sink lists all topics, which a large cluster finds costly.
	listAfter = 8
	// listedFor is how long a listing is used, and the longest pause between those requests.
	listedFor   = 2 * time.Second
	maxListed   = 10_000
	listTimeout = 3 * time.Second
)

// listing saves a sink that meets many topics in a row the round trips for each. It never says that a topic is missing or forbidden: such a topic
// is looked up alone. Only the publishing goroutine uses it.
type listing struct {
	at        time.Time // of the list, or without one of the last single request
	singles   int
	topics    map[string]*topicFacts
	described bool // the configurations were asked for
}

// topicFacts is what the brokers have said of a topic.
type topicFacts struct {
	id         kadm.TopicID
	partitions int
	configs    map[string]string     // nil if they are not known
	denied     bool                  // the client may not read configs
	created    *kafkaclient.NewTopic // nil unless the sink has just created it
}

// listed returns a topic of the listing, or nil if the caller has to ask the brokers itself.
func (k *Sink) listed(ctx context.Context, name string) *topicFacts {
	l := &k.listing
	if time.Since(l.at) > listedFor {
		*l = listing{}
	}
	if l.topics == nil {
		l.singles++
		if l.singles > listAfter {
			l.topics = k.listTopics(ctx)
		}
		l.at = time.Now()
	}
	found := l.topics[name]
	if found == nil {
		return nil
	}
	if !l.described {
		k.describeListed(ctx)
		l.described, l.at = true, time.Now()
	}
	return found
}

// listTopics returns the topics that events can go to. After an error the map is empty.
func (k *Sink) listTopics(ctx context.Context) map[string]*topicFacts {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	topics := map[string]*topicFacts{}
	response, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, k.client)
	if err != nil {
		return topics
	}
	var patterns []string
	for _, source := range k.cfg.Route.Sources {
		for _, pattern := range source.Patterns() {
			patterns = append(patterns, "*"+pattern) // a replay may have a prefix
		}
	}
	for _, t := range response.Topics {
		if t.ErrorCode == 0 && t.Topic != nil && len(t.Partitions) > 0 && len(topics) < maxListed && route.Allows(patterns, *t.Topic) {
			topics[*t.Topic] = &topicFacts{id: t.TopicID, partitions: len(t.Partitions)}
		}
	}
	return topics
}

// describeListed adds the settings that the sink uses to the listed topics, as far as the brokers tell them.
func (k *Sink) describeListed(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	request, keys := kmsg.NewPtrDescribeConfigsRequest(), append(ageSettings(), "max.message.bytes", "segment.bytes", "cleanup.policy")
	for name := range k.listing.topics {
		request.Resources = append(request.Resources,
			kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name, ConfigNames: keys})
	}
	response, err := request.RequestWith(ctx, k.client)
	if err != nil {
		return
	}
	for _, described := range response.Resources {
		t := k.listing.topics[described.ResourceName]
		if t == nil {
			continue
		}
		t.denied = described.ErrorCode == kerr.TopicAuthorizationFailed.Code
		if described.ErrorCode != 0 {
			continue
		}
		t.configs = map[string]string{}
		for _, c := range described.Configs {
			if c.Value != nil {
				t.configs[c.Name] = *c.Value
			}
		}
	}
}

// topicConfigs is kafka.TopicConfigs, which the listing may answer.
func (k *Sink) topicConfigs(ctx context.Context, name string) (map[string]string, error) {
	if found := k.listed(ctx, name); found != nil && found.configs != nil {
		return found.configs, nil
	}
	return kafkaclient.TopicConfigs(ctx, k.client, name)
}
