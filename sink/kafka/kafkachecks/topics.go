package kafkachecks

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// use describes a topic's purpose (events, checkpoints or dead letters) and what walferry requires of that topic.
type use struct {
	name    string // the name of the check in the report, such as "event topic"
	why     string
	missing finding.Status       // the severity to report if the topic is missing and cannot be created, or if an ACL is missing
	topic   kafkaclient.NewTopic // the name and settings that walferry would create the topic with
	rights  operations           // that `walferry run` needs
	wanted  operations           // that commands need too, or that make walferry safer
}

func checkpoints(name string) use {
	return use{
		"checkpoint topic", "without it walferry does not start", finding.Failure, checkpointtopic.NewTopic(name),
		operations{kmsg.ACLOperationRead, kmsg.ACLOperationWrite, kmsg.ACLOperationDescribe, kmsg.ACLOperationDescribeConfigs},
		nil,
	}
}

func deadLetters(name string) use {
	return use{
		"dead-letter topic", "without it an event that can never be published cannot be moved out of the way, and `walferry repair` reads it",
		finding.Warning, kafka.DeadLetterTopic(name),
		operations{kmsg.ACLOperationRead, kmsg.ACLOperationWrite, kmsg.ACLOperationDescribe},
		operations{kmsg.ACLOperationDescribeConfigs},
	}
}

func (b *brokers) events(name string) use {
	return use{
		"event topic", "events go to it", finding.Failure,
		kafkaclient.NewTopic{Name: name, Partitions: int32(b.kafka.Topics.Partitions)},
		operations{kmsg.ACLOperationWrite, kmsg.ACLOperationDescribe},
		operations{kmsg.ACLOperationRead, kmsg.ACLOperationDescribeConfigs},
	}
}

// checkTopics checks the topics that the configuration names, and the existing topics that match a name pattern for event topics.
func (b *brokers) checkTopics(ctx context.Context) error {
	uses := map[string]use{}
	if b.Config.State.Store == "" {
		uses[b.kafka.DeadLetterTopic] = deadLetters(b.kafka.DeadLetterTopic)
	}
	if name := b.Config.Checkpoint.Topic; name != "" {
		uses[name] = checkpoints(name)
	}
	all, err := describe(ctx, b.client, nil)
	if err != nil {
		return err
	}
	for i, pattern := range b.Topics {
		if slices.Index(b.Topics, pattern) == i {
			b.addPattern(ctx, uses, pattern, all)
		}
	}
	names := slices.Sorted(maps.Keys(uses))
	if len(names) == 0 { // no names would mean all topics
		return nil
	}
	found, err := describe(ctx, b.client, names)
	if err != nil {
		return err
	}
	configs, _ := b.admin.DescribeTopicConfigs(ctx, names...) // empty if the client lacks the DESCRIBE_CONFIGS ACL
	exist, fine, closed := len(names), 0, ""
	for _, name := range names {
		problems := len(b.List)
		topic, u := found[name], uses[name]
		switch err := kerr.ErrorForCode(topic.ErrorCode); {
		case errors.Is(err, kerr.UnknownTopicOrPartition):
			b.missing(ctx, u, u.rights.lackedOn(topic))
			exist--
			continue
		case errors.Is(err, kerr.TopicAuthorizationFailed):
			b.reportHidden(u)
			continue
		}
		b.reportLacking(u, u.rights.lackedOn(topic))
		described, _ := configs.On(name, nil)
		values := kafkaclient.ConfigValues(described)
		b.checkReplicas(u, topic.Partitions, values)
		if len(values) > 0 {
			b.checkConfig(u, values)
		} else {
			closed += " " + name
		}
		grows := name == b.Config.Checkpoint.Topic && len(segmentCorrections(values)) > 0 // checkGrowth reports it
		if len(b.List) == problems && !grows {
			fine++
		}
	}
	if fine > 0 {
		b.OK("topics", "%d of %d are configured correctly", fine, exist)
	}
	if closed != "" {
		b.Add(finding.Note, "topics", "the configuration cannot be read of"+closed, "their retention and replication are not checked",
			"grant the client DESCRIBE_CONFIGS on them")
	}
	return nil
}

// addPattern adds the event topics that match a pattern to uses, the set of topics to check. all holds the cluster's existing topics.
func (b *brokers) addPattern(ctx context.Context, uses map[string]use, pattern string, all map[string]kmsg.MetadataResponseTopic) {
	if !strings.Contains(pattern, "*") {
		uses[pattern] = b.events(pattern)
		return
	}
	found := false
	for _, name := range existing(pattern, all) {
		if _, known := uses[name]; !known && config.MayPublish(b.Config, name) {
			uses[name] = b.events(name)
			found = true
		}
	}
	if b.kafka.Topics.Create {
		b.checkNewTopic(ctx, pattern, found)
	}
}

// checkNewTopic asks the brokers whether they would create the topic for a new aggregate type. found is true if existing topics match pattern.
func (b *brokers) checkNewTopic(ctx context.Context, pattern string, found bool) {
	const name, why = "new event topic", "an event of a new aggregate type stops walferry until its topic exists"
	err := b.wouldCreate(ctx, b.events(exampleOf(pattern)).topic)
	if e, ok := errors.AsType[*kafkaclient.CreateError](err); ok {
		e.Topic.Name = strings.ReplaceAll(pattern, "*", "NAME") // nobody needs the topic that was tried
	}
	switch {
	case err == nil:
		return
	case !isDenied(err):
		b.Fail(name, why, err)
	default:
		b.Add(finding.Failure, name, "the client has no right to create "+pattern, why,
			"grant the client CREATE, WRITE, READ and DESCRIBE_CONFIGS on these topics ("+SeeACLs+")")
	}
	if found { // other event topics exist, so an operator may be creating them all by hand
		b.Regrade(finding.Note)
	}
}

// wouldCreate returns nil if a topic exists or would be created for us. It creates nothing.
func (b *brokers) wouldCreate(ctx context.Context, topic kafkaclient.NewTopic) error {
	how := b.Create
	how.DryRun = true
	_, err := kafkaclient.EnsureTopic(ctx, b.client, topic, how)
	return err
}

func isDenied(err error) bool {
	return errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.ClusterAuthorizationFailed)
}

// describe returns the metadata of the named topics, keyed by name. If names is nil, it describes all topics.
func describe(ctx context.Context, client *kgo.Client, names []string) (map[string]kmsg.MetadataResponseTopic, error) {
	request := kmsg.NewPtrMetadataRequest()
	request.IncludeTopicAuthorizedOperations = true
	for _, name := range names {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("look up topics: %w", err)
	}
	found := map[string]kmsg.MetadataResponseTopic{}
	for _, topic := range response.Topics {
		if topic.Topic != nil {
			found[*topic.Topic] = topic
		}
	}
	return found, nil
}

// missing reports a topic that does not exist, unless the brokers would create it, and the client could use it. lacking are the other rights that the client does not have.
func (b *brokers) missing(ctx context.Context, u use, lacking operations) {
	switch err := b.wouldCreate(ctx, u.topic); {
	case isDenied(err):
		lacking = append(operations{kmsg.ACLOperationCreate}, lacking...)
	case err != nil:
		b.Fail(u.name, u.why, err)
		b.Regrade(u.missing)
	case len(lacking) == 0:
		b.OK(u.name, "%s does not exist yet; walferry creates it", u.topic.Name)
	}
	b.reportLacking(u, lacking)
}

// checkReplicas reports partitions that currently reject writes, and topics that may lose events if one broker fails.
func (b *brokers) checkReplicas(u use, partitions []kmsg.MetadataResponseTopicPartition, config map[string]string) {
	configured, _ := strconv.Atoi(config["min.insync.replicas"])
	replicas := math.MaxInt
	for _, p := range partitions {
		replicas = min(replicas, len(p.Replicas))
		needed := max(min(configured, len(p.Replicas)), 1) // brokers cap min.insync.replicas at the number of replicas
		if p.Leader >= 0 && len(p.ISR) >= needed {
			continue
		}
		step := "see the logs of the brokers " + fmt.Sprint(p.Replicas)
		if down := slices.DeleteFunc(slices.Clone(p.Replicas), func(id int32) bool { return slices.Contains(b.live, id) }); len(down) > 0 {
			step = "start the brokers " + fmt.Sprint(down)
		}
		b.Add(finding.Failure, u.name, fmt.Sprintf("partition %d of %s has %d replicas in sync, and needs %d with a leader", p.Partition, u.topic.Name, len(p.ISR), needed),
			"the brokers reject events until then, and walferry waits", step)
	}
	if len(b.live) < 3 {
		return // with fewer than three brokers, there is no safer replication to recommend
	}
	for _, weakness := range kafkaclient.Weaknesses(replicas, config) {
		const why = "if one broker fails, events may be lost that were acknowledged"
		if weakness.Key != "" {
			b.setConfig(finding.Warning, u, config, weakness.Key, weakness.Better, why)
			continue
		}
		b.Add(finding.Warning, u.name, u.topic.Name+" has "+weakness.String(), why, "give it three replicas with kafka-reassign-partitions.sh")
	}
}

// leastRetention is the shortest retention.ms that an event topic may have without a warning. It lets consumers be down for a day.
const leastRetention = 24 * time.Hour

// checkConfig reports topic settings that make Kafka delete records too early or reject large ones.
func (b *brokers) checkConfig(u use, config map[string]string) {
	policy := config["cleanup.policy"]
	retention, _ := strconv.ParseInt(config["retention.ms"], 10, 64)
	largest, _ := strconv.Atoi(config["max.message.bytes"])
	switch need := int(b.kafka.MaxRecord) + kafka.BatchOverhead; u.name {
	case "checkpoint topic":
		b.checkpointConfig = config
		if policy != "compact" {
			b.setConfig(finding.Failure, u, config, "cleanup.policy", "compact", "Kafka would delete the checkpoint, and walferry does not start")
		}
	case "dead-letter topic":
		if retention != -1 && policy != "compact" {
			b.setConfig(finding.Warning, u, config, "retention.ms", "-1", "dead letters expire before somebody has decided about them")
		}
	default:
		if strings.Contains(policy, "compact") {
			// Also suggest retention.ms=-1: otherwise switching to cleanup.policy=delete would delete the topic's old records.
			b.setConfig(finding.Note, u, config, "cleanup.policy", "delete,retention.ms=-1", "Kafka keeps only the last event of each key: a consumer that is late misses the others")
		}
		if retention >= 0 && retention < leastRetention.Milliseconds() && strings.Contains(policy, "delete") {
			b.setConfig(finding.Warning, u, config, "retention.ms", "604800000", "events expire before a consumer reads them that is down for longer")
		}
		if largest < need {
			b.setConfig(finding.Warning, u, config, "max.message.bytes", strconv.Itoa(need), "kafka.max_record allows larger events, and the brokers reject them: walferry would stop before one")
		}
	}
}

// setConfig reports an unsuitable topic setting, with the kafka-configs.sh command that corrects it. It changes nothing itself.
func (b *brokers) setConfig(status finding.Status, u use, config map[string]string, key, want, why string) {
	b.Add(status, u.name, fmt.Sprintf("%s has %s=%s", u.topic.Name, key, config[key]), why,
		b.tool("kafka-configs.sh", "--alter --entity-type topics --entity-name %s --add-config %s=%s", u.topic.Name, key, want))
}
