// Package kafkachecks checks that a Kafka cluster has what walferry needs. It changes nothing.
package kafkachecks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/quote"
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

	lacksIdempotence bool // some broker gives producers no ID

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
