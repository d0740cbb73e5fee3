// Package kafkachecks checks that a Kafka cluster has what walferry needs. It changes nothing.
package kafkachecks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
	"github.com/walferry/walferry/sink/kafka/compacted"
	"github.com/walferry/walferry/sink/kafka/contact"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// Options say what to check.
type Options struct {
	Config  *config.Config
	Topics  []string // patterns for the topics of events
	Client  func() ([]kgo.Opt, error)
	Explain func(error) error // names the setting after a failed first contact
	Create  kafkaclient.Creation
	Sharing compacted.Sharing
}

// Run runs all checks.
func Run(ctx context.Context, o Options) finding.Broker {
	b := &brokers{Options: o, kafka: o.Config.Kafka}
	b.Name, b.Complete = "Kafka", b.complete
	b.run(ctx)
	return b.Broker
}

// brokers checks the Kafka cluster.
type brokers struct {
	Options
	finding.Broker

	kafka   config.Kafka
	client  *kgo.Client
	admin   *kadm.Client
	reached string  // the first address of kafka.brokers that has answered
	live    []int32 // ids of the brokers that the cluster has now
	version int16   // the highest transaction.version feature level that a broker reported

	lacksIdempotence    bool // some broker gives producers no ID
	enforcesMinInSync   bool // some broker rejects records if min.insync.replicas exceeds the replicas
	mayEnforceMinInSync bool // some broker is not known to accept them

	checkpointConfig map[string]string // the settings of the checkpoint topic; nil if it is missing, or they cannot be read
}

const (
	answerTimeout = 5 * time.Second  // how long one broker may take to respond
	kafkaTimeout  = 30 * time.Second // how long all Kafka checks together may take
)

func (b *brokers) run(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, kafkaTimeout)
	defer cancel()
	opts, err := b.Client()
	if err == nil {
		b.client, err = kafkaclient.NewClient(ctx, opts...)
	}
	if err != nil {
		b.Fail("brokers", "walferry publishes events to them", err)
		return
	}
	defer b.client.Close()
	b.admin = kadm.NewClient(b.client)
	b.checkSeeds(ctx)
	if !b.Answered {
		return
	}
	for _, check := range []func(context.Context) error{b.checkBrokers, b.checkFeatures, b.checkTopics, b.checkReadBack, b.checkQuotas, b.checkGrowth} {
		if err := check(ctx); err != nil {
			b.Fail("brokers", "not everything could be checked", err)
		}
		if !b.Answered {
			return
		}
	}
}

// ask queries the brokers concurrently and stores their features in b. It returns one error, or nil, per broker.
func (b *brokers) ask(ctx context.Context, brokers []*kgo.Broker) []error {
	errs := make([]error, len(brokers))
	features := make([]kafkaclient.Features, len(brokers))
	var wg sync.WaitGroup
	for i, broker := range brokers {
		wg.Go(func() {
			errs[i] = kafkaclient.WhileThrottled(ctx, func() error {
				ctx, cancel := context.WithTimeout(ctx, answerTimeout)
				defer cancel()
				err := kafkaclient.Greet(ctx, broker)
				if err == nil {
					features[i], err = kafkaclient.ReadFeatures(ctx, broker)
				}
				return kafkaclient.WithCause(ctx, err)
			})
		})
	}
	wg.Wait()
	for i, f := range features {
		b.version = max(b.version, f.TransactionVersion)
		if errs[i] == nil && !f.Idempotence {
			b.lacksIdempotence = true
		}
		if errs[i] == nil && !f.CapsMinInSync {
			b.mayEnforceMinInSync = true
		}
		b.enforcesMinInSync = b.enforcesMinInSync || f.EnforcesMinInSync
	}
	return errs
}

// checkSeeds checks that each seed broker in kafka.brokers responds.
func (b *brokers) checkSeeds(ctx context.Context) {
	var failed []error
	errs := b.ask(ctx, b.client.SeedBrokers())
	for i, err := range errs {
		if err == nil {
			b.reached = cmp.Or(b.reached, b.kafka.Brokers[i])
			continue
		}
		if addr := b.kafka.Brokers[i]; !strings.Contains(err.Error(), addr) {
			err = fmt.Errorf("%s: %w", addr, err)
		}
		failed = append(failed, err)
	}
	b.Answered = len(failed) < len(errs)
	const why, cure = "walferry finds the cluster by these addresses", "start the broker, or correct kafka.brokers"
	if !b.Answered {
		b.Fail("kafka.brokers", why, b.Explain(errors.Join(failed...)), cure)
		return
	}
	for _, err := range failed {
		b.Fail("kafka.brokers", why, err, cure)
		b.Regrade(finding.Warning) // one reachable seed broker is enough
	}
	if len(failed) == 0 {
		b.OK("kafka.brokers", "%s: reached, and logged in", strings.Join(b.kafka.Brokers, ", "))
	}
}

// checkBrokers checks that this host can reach every broker at its advertised address. If it reaches none, the cluster has not answered.
func (b *brokers) checkBrokers(ctx context.Context) error {
	found, err := b.admin.BrokerMetadata(ctx)
	if err != nil {
		return fmt.Errorf("look up the brokers: %w", err)
	}
	var brokers []*kgo.Broker
	for _, broker := range found.Brokers {
		b.live = append(b.live, broker.NodeID)
		brokers = append(brokers, b.client.Broker(int(broker.NodeID)))
	}
	const why = "walferry sends the events of a partition to the address of its leader"
	errs := b.ask(ctx, brokers)
	if len(errs) > 0 && !slices.Contains(errs, nil) {
		b.Answered = false
		b.Fail("advertised.listeners", why, b.Explain(errs[0]), contact.CheckAdvertised)
		return nil
	}
	reached := 0
	for i, err := range errs {
		if err == nil {
			reached++
			continue
		}
		broker := found.Brokers[i]
		b.Add(finding.Failure, "advertised.listeners", fmt.Sprintf("broker %d advertises %s:%d, which this host cannot reach: %v", broker.NodeID, broker.Host, broker.Port, err),
			why, contact.CheckAdvertised)
	}
	if reached == len(brokers) {
		b.OK("advertised.listeners", "each broker can be reached (%d of %d)", reached, reached)
	}
	return nil
}

// checkFeatures reports brokers without idempotence, and a transaction.version that is too low for exactly-once delivery to be safe.
func (b *brokers) checkFeatures(context.Context) error {
	if b.lacksIdempotence {
		b.Add(finding.Note, "idempotence", "the brokers have no idempotent producers", "a request that is sent again may repeat its records")
	}
	if b.Config.ExactlyOnce() && b.version < checkpointtopic.SafeTransactionVersion {
		b.Add(finding.Warning, "transaction.version", fmt.Sprintf("is %d", b.version), checkpointtopic.UnsafeTransactions,
			fmt.Sprintf("upgrade transaction.version to %d with kafka-features.sh", checkpointtopic.SafeTransactionVersion))
	}
	return nil
}

// checkQuotas reports quotas for our client ID.
func (b *brokers) checkQuotas(ctx context.Context) error {
	found, err := b.admin.DescribeClientQuotas(ctx, false, []kadm.DescribeClientQuotaComponent{{Type: "client-id", MatchName: &b.kafka.ClientID}})
	if err != nil {
		b.Add(finding.Note, "quota", fmt.Sprintf("not checked: %v", err), "the brokers may throttle walferry")
		return nil
	}
	for _, quota := range found {
		for _, value := range quota.Values {
			status := finding.Note
			if value.Key == "producer_byte_rate" && value.Value < float64(b.kafka.MaxRecord) {
				status = finding.Warning // one record may be throttled for seconds
			}
			b.Add(status, "quota", fmt.Sprintf("%s is %v for client ID %s", value.Key, math.Round(value.Value), b.kafka.ClientID), "the brokers throttle walferry, and events are late",
				"raise or remove the quota with kafka-configs.sh")
		}
	}
	return nil
}

// tool returns the command line that runs a Kafka script, such as kafka-configs.sh, against this cluster.
func (b *brokers) tool(script, format string, args ...any) string {
	return script + " " + b.bootstrap() + " " + quote.Command(format, args...)
}

// complete fills in the <broker> placeholder of a suggested Kafka command, and removes its "--partitions <n>" placeholder.
func (b *brokers) complete(command string) string {
	if !strings.Contains(command, "<broker>") {
		return command
	}
	return strings.NewReplacer("--bootstrap-server <broker>", b.bootstrap(), " --partitions <n>", "").Replace(command)
}

// bootstrap returns the flags that Kafka's command-line tools need to connect to this cluster.
func (b *brokers) bootstrap() string {
	options := "--bootstrap-server " + quote.Word(cmp.Or(b.reached, b.kafka.Brokers[0]))
	if b.kafka.TLS.Enabled || b.kafka.SASL.Mechanism != "" {
		options += " --command-config client.properties"
	}
	return options
}

// largeTopicBytes is the size from which the checkpoint topic noticeably delays starts and commands.
const largeTopicBytes = 100_000_000

// checkGrowth reports what makes the checkpoint topic large. It is the last check, because it may use up the time.
func (b *brokers) checkGrowth(ctx context.Context) error {
	if b.checkpointConfig == nil {
		return nil
	}
	const name = "checkpoint topic"
	const cost = "each start and each command reads the whole topic"
	topic := b.Config.Checkpoint.Topic
	size, whole := b.measure(ctx, topic)
	large := size > largeTopicBytes
	found := topic + " has " + humanize.Bytes(uint64(size))
	if !whole {
		found += " or more"
	}

	corrections := segmentCorrections(b.checkpointConfig)
	switch {
	case len(corrections) > 0:
		b.Add(finding.Note, name, found+", and its segments are closed late", "Kafka compacts only closed segments, and "+cost+
			". If a managed service refuses these settings, see docs/guides/kafka.md#the-checkpoint-topic",
			b.tool("kafka-configs.sh", "--alter --entity-type topics --entity-name %s --add-config %s", topic, strings.Join(corrections, ",")))
		if large {
			b.Regrade(finding.Warning)
		}
	case large && !b.Config.ExactlyOnce():
		b.Add(finding.Note, name, found+", although its segments are small", cost,
			"if it does not shrink while walferry runs, check min.compaction.lag.ms and the brokers' log cleaner (docs/guides/kafka.md#the-checkpoint-topic)")
	}
	if b.Config.ExactlyOnce() {
		b.Add(finding.Note, "delete.retention.ms", found+"; with exactly_once, it keeps about 80 bytes of each commit for that time, a day by default",
			cost+". But do not shorten that time: a replica that is away for longer can take an aborted checkpoint for a committed one")
	}
	return nil
}

// measure reads the checkpoint topic, as the checks of the databases must do anyway. Asking the brokers for its size would need a right on the cluster.
func (b *brokers) measure(ctx context.Context, topic string) (bytes int64, whole bool) {
	opts, err := b.Client()
	unusable := slices.ContainsFunc(b.List, func(f finding.Finding) bool { return f.Status == finding.Failure })
	if err != nil || unusable {
		return 0, false
	}
	reader, release := b.Sharing.Reader(ctx, topic)
	defer release()
	_, err = reader.Read(ctx, compacted.Query{Client: opts, Names: b.Sharing.Names}) // the checks of the databases report an error
	return reader.Fetched(), err == nil
}

// segmentCorrections returns the advised setting for each limit in config that is higher than in all of the topic's alternative configurations.
func segmentCorrections(config map[string]string) (corrections []string) {
	alternatives := checkpointtopic.NewTopic("").Configs
	highest := map[string]int64{}
	for _, setting := range slices.Concat(alternatives...) {
		key, value, _ := strings.Cut(setting, "=")
		if limit, err := strconv.ParseInt(value, 10, 64); err == nil {
			highest[key] = max(highest[key], limit)
		}
	}
	for _, setting := range alternatives[0] {
		key, _, _ := strings.Cut(setting, "=")
		if limit, err := strconv.ParseInt(config[key], 10, 64); err == nil && limit > highest[key] {
			corrections = append(corrections, setting)
		}
	}
	return corrections
}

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
		needed := max(min(configured, len(p.Replicas)), 1) // reportTooFewReplicas covers a higher setting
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
	if replicas < configured && b.mayEnforceMinInSync {
		b.reportTooFewReplicas(u, replicas, configured)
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

// reportTooFewReplicas reports a topic whose min.insync.replicas can never be met.
func (b *brokers) reportTooFewReplicas(u use, replicas, minInSync int) {
	status := finding.Failure
	why := "before Kafka 3.7, the brokers reject all its records with NOT_ENOUGH_REPLICAS"
	if !b.enforcesMinInSync {
		status = finding.Note
		why = "these brokers may ignore the setting, or reject all its records with NOT_ENOUGH_REPLICAS"
	}
	found := fmt.Sprintf("%s has min.insync.replicas=%d, but a replication factor of %d", u.topic.Name, minInSync, replicas)
	b.Add(status, u.name, found, why,
		b.tool("kafka-configs.sh", "--alter --entity-type topics --entity-name %s --add-config min.insync.replicas=%s", u.topic.Name, strconv.Itoa(replicas)),
		"or give it more replicas with kafka-reassign-partitions.sh")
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
		const tooLarge = "kafka.max_record allows larger events, and the brokers reject them: walferry would stop before one"
		if largest < need {
			b.setConfig(finding.Warning, u, config, "max.message.bytes", strconv.Itoa(need), tooLarge)
		}
		if segment, _ := strconv.Atoi(config["segment.bytes"]); segment > 0 && segment < need {
			b.setConfig(finding.Warning, u, config, "segment.bytes", strconv.Itoa(need), tooLarge)
		}
	}
}

// setConfig reports an unsuitable topic setting, with the kafka-configs.sh command that corrects it. It changes nothing itself.
func (b *brokers) setConfig(status finding.Status, u use, config map[string]string, key, want, why string) {
	b.Add(status, u.name, fmt.Sprintf("%s has %s=%s", u.topic.Name, key, config[key]), why,
		b.tool("kafka-configs.sh", "--alter --entity-type topics --entity-name %s --add-config %s=%s", u.topic.Name, key, want))
}

// reportLacking reports the rights that `walferry run` needs on a topic, and
// does not have.
func (b *brokers) reportLacking(u use, lacking operations) {
	if len(lacking) > 0 {
		b.reportRights(u, lacking, fmt.Sprintf("grant the client %s on %s", lacking, u.topic.Name))
	}
}

// reportHidden reports a topic that the client may not even describe. It may
// also be missing.
func (b *brokers) reportHidden(u use) {
	all := slices.Concat(u.rights, u.wanted)
	b.reportRights(u, u.rights, fmt.Sprintf("grant the client %s on %s, and CREATE unless that topic exists", all, u.topic.Name))
}

func (b *brokers) reportRights(u use, lacking operations, cure string) {
	b.Sealed = b.Sealed || u.topic.Name == b.Config.Checkpoint.Topic
	found := fmt.Sprintf("the client has no right to %s on %s", lacking, u.topic.Name)
	b.Add(u.missing, u.name, found, u.why, cure+" ("+SeeACLs+")")
}

// checkReadBack notes the event topics that a repair could not read. That is no
// warning, because events flow without that right.
func (b *brokers) checkReadBack(ctx context.Context) error {
	unreadable, err := Unreadable(ctx, b.client, b.Topics)
	if len(unreadable) > 0 {
		b.Add(finding.Note, "repair", "the client has no right to READ on "+finding.Some(unreadable),
			"`walferry repair` and `walferry run --recover` fail without it, for example after a lost slot",
			"grant the client READ on the topics of events ("+SeeACLs+")")
	}
	return err
}
