package kafkachecks

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
	"github.com/walferry/walferry/sink/kafka/compacted"
)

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
