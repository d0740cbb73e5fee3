package kafkaclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// Compacted is the setting of a topic that keeps the last value of each key.
	Compacted = "cleanup.policy=compact"
	// StateElsewhere is the way out for a cluster that cannot keep checkpoints.
	StateElsewhere = `set state.store to postgres, which keeps the checkpoints there (docs/guides/state.md); ` +
		`checkpoint.topic: "" works too, but then walferry does not notice skipped events. Both need delivery: at_least_once`

	safeReplicas = 3
)

// RecentReplicas saves a caller that creates many topics from listing all others for each. It is not safe for concurrent use.
type RecentReplicas struct {
	most int // replicas of any partition
	at   time.Time
}

const replicasKnownFor = 5 * time.Second

// defaultReplicas returns one replica for each broker, at most three. The metadata leaves out a broker that is restarting, but the other topics
// still have their replicas on it. Without it, a new topic would be too weak permanently.
func defaultReplicas(ctx context.Context, client *kgo.Client, brokers int, recent *RecentReplicas) (int16, error) {
	if brokers >= safeReplicas {
		return safeReplicas, nil
	}
	if time.Since(recent.at) < replicasKnownFor {
		return int16(min(max(brokers, recent.most), safeReplicas)), nil
	}
	all, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
	if err != nil {
		return 0, fmt.Errorf("look up the replicas of other topics: %w", err)
	}
	for _, topic := range all.Topics {
		for _, partition := range topic.Partitions {
			brokers = max(brokers, len(partition.Replicas))
		}
	}
	*recent = RecentReplicas{brokers, time.Now()}
	return int16(min(brokers, safeReplicas)), nil
}

// request asks the brokers to create the topic with one configuration, or with dryRun whether they would.
func (t *NewTopic) request(ctx context.Context, client *kgo.Client, config TopicConfig, dryRun bool) (kadm.CreateTopicResponse, error) {
	responses, err := t.requestAll(ctx, client, config, dryRun, []string{t.Name})
	response, missing := responses.On(t.Name, nil)
	return response, cmp.Or(err, missing, response.Err)
}

// requestAll is request for topics that differ from t only in their names.
func (t *NewTopic) requestAll(ctx context.Context, client *kgo.Client, config TopicConfig, dryRun bool, names []string) (kadm.CreateTopicResponses, error) {
	const brokerDefault = -1
	admin := kadm.NewClient(client)
	send := admin.CreateTopics
	if dryRun {
		send = admin.ValidateCreateTopics
	}
	values := map[string]*string{}
	for _, option := range config {
		key, value, _ := strings.Cut(option, "=")
		values[key] = &value
	}
	return send(ctx, cmp.Or(t.Partitions, brokerDefault), t.Replicas, values, names...)
}

func isRefusal(err error) bool {
	return errors.Is(err, kerr.PolicyViolation) || errors.Is(err, kerr.InvalidConfig)
}

// findRefused asks the brokers about each setting of Command alone. If they refuse the topic without any setting too, that tells nothing.
func (t *NewTopic) findRefused(ctx context.Context, client *kgo.Client) (refused TopicConfig) {
	if _, err := t.request(ctx, client, nil, true); err != nil {
		return nil
	}
	for _, setting := range t.advised() {
		if _, err := t.request(ctx, client, TopicConfig{setting}, true); isRefusal(err) {
			refused = append(refused, setting)
		}
	}
	return refused
}

// dropRefused removes the first alternatives as long as the brokers say that they would refuse them, so that Command works there.
func (t *NewTopic) dropRefused(ctx context.Context, client *kgo.Client) {
	for len(t.Configs) > 1 {
		if _, err := t.request(ctx, client, t.Configs[0], true); !isRefusal(err) {
			return
		}
		t.Configs = t.Configs[1:]
	}
}

// advised returns the settings that a person should give the topic: those that walferry tries first.
func (t *NewTopic) advised() TopicConfig { return t.attempts()[0] }
