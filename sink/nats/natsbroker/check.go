package natsbroker

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/wait"
)

// headerRoom is what a message needs besides the bytes that sink.max_record counts: the names of its headers, its id and its position.
const headerRoom = 1 << 10

// Check implements broker.Checked.
func (b Broker) Check(ctx context.Context, cfg *config.Config, topics []string) (found finding.Broker) {
	const name, why = "NATS", "events go there"
	found.Name = name
	c, err := b.Connect(ctx)
	if err != nil {
		found.Fail(name, why, err, "start nats-server, or correct sink.nats.url")
		return found
	}
	defer c.Close()
	limits, err := c.accountInfo(ctx)
	if err != nil {
		found.Fail(name, why, err, "start nats-server with --jetstream, and enable JetStream for the account")
		return found
	}
	found.Answered = true
	found.OK(name, "version %s at %s, with JetStream", c.Version(), c.nc.ConnectedUrlRedacted())
	defer b.checkServers(ctx, &found.List) // last, because a silent server may use up the time
	largest := int(cfg.Kafka.MaxRecord) + headerRoom
	checkSize(&found.List, name, "max_payload", c.MaxPayload(), largest)
	var checked []string
	for _, pattern := range slices.Compact(slices.Sorted(slices.Values(topics))) {
		streams, err := b.checkDestination(ctx, c, &found.List, pattern)
		for _, info := range streams {
			if err == nil && !slices.Contains(checked, info.Config.Name) {
				checked = append(checked, info.Config.Name)
				err = c.checkStream(ctx, &found.List, info, largest)
				b.checkBatches(&found.List, &info.Config)
			}
		}
		if err != nil {
			found.Fail("subjects "+filterOf(pattern), why, err)
			return found
		}
	}
	var needed []wantedStream
	if len(checked) == 0 {
		needed = append(needed, b.liveStream())
	}
	if cfg.State.Store == "" {
		for _, name := range []string{"KV_" + b.CheckpointBucket, b.DeadLetterStream} {
			needed = append(needed, wantedStream{NATSStream: config.NATSStream{Name: name}})
		}
	}
	if err := c.checkAccount(ctx, &found.List, limits, needed); err != nil {
		found.Fail("account", "`walferry init` has to create it", err)
	}
	return found
}

// checkAccount reports the limits of the account. It fails if they leave no room for those of the needed streams that are missing.
func (c *Conn) checkAccount(ctx context.Context, found *finding.List, limits *jetstream.AccountInfo, needed []wantedStream) error {
	now, err := accountFor(limits, c.newReplicas(limits))
	if err != nil || now.String() == "" {
		return err
	}
	planned := now
	for _, want := range needed {
		info, err := c.Info(ctx, want.Name)
		if err != nil {
			return err
		}
		if info != nil {
			continue
		}
		size, err := planned.fit(int64(want.MaxBytes), want.sizing)
		if err != nil {
			return fmt.Errorf("stream %s is missing: %w", want.Name, err)
		}
		planned.Streams++
		planned.ReservedStore += uint64(size * planned.copies)
	}
	if nearlyFull(now.Store, now.Limits.MaxStore) {
		found.Add(finding.Warning, "account", "is at least 80 % full: "+now.String(), whenFull, "raise its limit for file storage, or lower the max_age of a stream")
	} else {
		found.OK("account", "%v", now)
	}
	return nil
}

const whenFull = "when it is full, the bridge waits and Postgres keeps the WAL"

func nearlyFull(used uint64, limit int64) bool {
	return limit > 0 && float64(used) >= 0.8*float64(limit)
}

// CheckRoom warns if a stream will soon refuse messages.
func CheckRoom(found *finding.List, name string, info *jetstream.StreamInfo, cure string) {
	cfg := &info.Config
	if cfg.Discard == jetstream.DiscardNew && (nearlyFull(info.State.Bytes, cfg.MaxBytes) || nearlyFull(info.State.Msgs, cfg.MaxMsgs)) {
		found.Add(finding.Warning, name, "is at least 80 % full", whenFull, cure)
	}
}

// InCluster reports whether the server that keeps a stream is one of several.
func InCluster(info *jetstream.StreamInfo) bool {
	return info.Cluster != nil && info.Cluster.Name != ""
}

func checkSize(found *finding.List, name, setting string, limit, largest int) {
	if limit > 0 && limit < largest {
		found.Add(finding.Warning, name, fmt.Sprintf("%s is %v, which is too little for sink.max_record and its headers", setting, config.Size(limit)),
			"an event between the two limits cannot be published, and does not become a claim check",
			fmt.Sprintf("raise %s to %d, or lower sink.max_record to %dKiB", setting, largest, max(limit-headerRoom, 1<<10)>>10))
	}
}

// checkSubjects checks that streams take the topics of a pattern, and returns them.
func (c *Conn) checkSubjects(ctx context.Context, found *finding.List, pattern string) ([]*jetstream.StreamInfo, error) {
	const why = "the bridge waits at an event that no stream takes"
	filter := filterOf(pattern)
	streams, err := c.eventStreams(ctx, filter)
	if err != nil {
		return nil, err
	}
	var subjects, names []string
	for _, info := range streams {
		subjects, names = append(subjects, info.Config.Subjects...), append(names, info.Config.Name)
	}
	switch name := "subjects " + filter; {
	case len(streams) == 0:
		found.Lacks(name, "no stream takes them", why)
	case anyCovers(subjects, filter):
		found.OK(name, "go to stream %s", names[0])
	default:
		found.Add(finding.Note, name, fmt.Sprintf("only %s go to a stream: %s", strings.Join(subjects, ", "), strings.Join(names, ", ")), why,
			"if events can have other subjects, add those to a stream, or set allowed_topics")
	}
	return streams, nil
}

func (c *Conn) checkStream(ctx context.Context, found *finding.List, info *jetstream.StreamInfo, largest int) error {
	cfg := &info.Config
	name, before := "stream "+cfg.Name, len(*found)
	if cfg.NoAck || cfg.Sealed {
		found.Add(finding.Failure, name, "is sealed, or has no_ack", "walferry needs a stream that stores and acknowledges", "turn no_ack off, or use another stream")
	}
	checkKeeping(found, info)
	checkSize(found, name, "max_msg_size", int(cfg.MaxMsgSize), largest)
	CheckRoom(found, name, info, "raise its max_bytes or max_msgs, or lower its max_age")
	if cfg.Retention == jetstream.InterestPolicy {
		wanted, err := c.wanted(ctx, cfg.Name)
		if err != nil {
			return err
		}
		if len(wanted) == 0 {
			found.Add(finding.Failure, name, "has interest retention and no consumer", "it would acknowledge each event and keep none, so the bridge waits", "create a consumer")
		}
	}
	if len(*found) == before {
		found.OK(name, "%s; refuses new messages when it is full, and drops duplicates for %v", describe(cfg), cfg.Duplicates)
	}
	if cfg.Retention != jetstream.LimitsPolicy || cfg.SubjectTransform != nil {
		found.Add(finding.Note, name, "deletes what was consumed, or changes subjects",
			"`walferry repair` cannot tell whether a row is missing, and may send rows again")
	}
	c.CheckCopies(found, name, info)
	return nil
}

// checkKeeping warns of the settings by which a stream deletes events that nobody has read.
func checkKeeping(found *finding.List, info *jetstream.StreamInfo) {
	cfg := &info.Config
	name := "stream " + cfg.Name
	if cfg.Storage == jetstream.MemoryStorage {
		found.Add(finding.Warning, name, "is kept in memory", "it loses all events when its servers stop", "create it again with file storage")
	}
	if cfg.Discard == jetstream.DiscardOld && (cfg.MaxBytes > 0 || cfg.MaxMsgs > 0) {
		found.Add(finding.Warning, name, "has discard: old", "when it is full, it deletes events that nobody has read", "set discard to new: then the bridge waits instead")
	}
	if cfg.MaxMsgsPerSubject > 0 && !cfg.DiscardNewPerSubject {
		found.Add(finding.Warning, name, fmt.Sprintf("keeps only %d messages for each subject", cfg.MaxMsgsPerSubject),
			"a subject has the events of all keys, so it deletes events that nobody has read", "remove max_msgs_per_subject, or set discard_new_per_subject")
	}
}

// CheckCopies says which failures a stream survives. A client cannot read the servers' sync_interval.
func (c *Conn) CheckCopies(found *finding.List, name string, info *jetstream.StreamInfo) {
	const why = "JetStream acknowledges before it syncs, by default every 2 minutes. "
	const sync = "set sync_interval: always in the servers' jetstream block"
	switch replicas := info.Config.Replicas; {
	case replicas >= 3:
		found.Add(finding.Note, name, fmt.Sprintf("has %d replicas; sync_interval is unknown", replicas),
			why+"If a majority of its machines fail together, it may lose acknowledged messages", "if they share their power, "+sync)
	case InCluster(info):
		found.Add(finding.Warning, name, fmt.Sprintf("has only %d of 3 replicas; sync_interval is unknown", replicas),
			why+"If one machine fails, it may lose acknowledged messages", "give it 3 replicas, or "+sync)
	default:
		found.Add(finding.Note, name, "is on a single server; sync_interval is unknown",
			why+"If that machine fails, it may lose acknowledged messages", sync+", or use a cluster of three")
	}
	if info.Config.PersistMode == jetstream.AsyncPersistMode {
		found.Add(finding.Warning, name, "has persist_mode: async", "it loses acknowledged messages even if only the server's process ends", "create it again without that")
	}
}

// checkServers logs in to each server of a list.
func (b Broker) checkServers(ctx context.Context, found *finding.List) {
	login, err := b.Load()
	if err != nil || len(login.Servers) < 2 { // Connect has just read the same files
		return
	}
	failures := wait.Each(login.Servers, func(server string) error {
		c, err := b.connectTo(ctx, login, server)
		if err == nil {
			c.Close()
		}
		return err
	})
	for _, err := range failures {
		if err != nil { // a warning would fail scripts during a rolling restart
			found.Add(finding.Note, "NATS", err.Error(), "walferry cannot change to this server if another fails", "start it, or correct sink.nats.url")
		}
	}
}
