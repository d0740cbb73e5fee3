package kafkaclient

import (
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// CollisionKey is the same for the names of topics that Kafka does not allow side by side, because it takes . and _ for the same.
func CollisionKey(name string) string { return strings.ReplaceAll(name, ".", "_") }

// ValidateLike asks the brokers whether they would create a topic with the partitions, the replicas and the preferred configuration of like.
func ValidateLike(ctx context.Context, client *kgo.Client, like NewTopic, name string) error {
	like.Name = name
	_, err := like.request(ctx, client, like.attempts()[0], true)
	return err
}

// CreateLike creates topics that ValidateLike has accepted with one request, and returns the IDText of each. No two of them may have the same
// CollisionKey. A topic that the brokers leave out, for example because of a quota, gets a request of its own.
func CreateLike(ctx context.Context, client *kgo.Client, like NewTopic, names []string, how Creation) (ids map[string]string, err error) {
	responses, err := like.requestAll(ctx, client, like.attempts()[0], false, names)
	if err != nil {
		return nil, fmt.Errorf("create %d topics: %w", len(names), err)
	}
	var left []NewTopic
	for _, name := range names {
		like.Name = name
		if response, answered := responses[name]; !answered || response.Err != nil {
			left = append(left, like)
		} else if how.Created != nil {
			how.Created(like)
		}
	}
	for _, t := range left {
		if err := t.create(ctx, client, how); err != nil {
			return nil, err
		}
	}
	err = Retry(ctx, func() (err error) { // the metadata of a new topic takes time to reach all brokers
		if ids, err = TopicIDs(ctx, client, names); err != nil {
			return err
		}
		for _, name := range names {
			switch id, allowed := ids[name]; {
			case !allowed:
				return fmt.Errorf("look up topic %q: %w", name, kerr.TopicAuthorizationFailed)
			case id == NoTopic:
				return fmt.Errorf("look up topic %q: %w", name, kerr.UnknownTopicOrPartition)
			}
		}
		return nil
	})
	return ids, err
}
