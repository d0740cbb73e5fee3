package natsbroker

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/config"
)

// ownKey marks, in its metadata, a stream for events that walferry has created. It changes no other.
const ownKey = "walferry"

// wantedStream is a stream for events that may have to be created.
type wantedStream struct {
	config.NATSStream
	sizing
}

// liveStream returns the stream of the configuration.
func (b Broker) liveStream() wantedStream {
	if !b.Stream.HasDefaultSize() {
		return wantedStream{b.Stream, sizing{exact: true}}
	}
	// Together, the streams of all entries leave half of the room.
	return wantedStream{b.Stream, sizing{parts: 2 * int64(max(1, b.DefaultSized))}}
}

// Prepare implements broker.Prepared.
func (b Broker) Prepare(ctx context.Context, topics []string, did func(string)) error {
	c, err := b.Connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return c.provide(ctx, b.liveStream(), b.unmapped(ctx, topics, did), did)
}

// providePrefixed gives the topics of a replay a stream of their own.
func (b Broker) providePrefixed(ctx context.Context, c *Conn, prefix string) error {
	var topics []string
	for _, pattern := range b.Topics {
		topics = append(topics, prefix+pattern)
	}
	stream := b.liveStream()
	stream.exact = false
	stream.Name += "_" + strings.Trim(strings.ReplaceAll(prefix, ".", "_"), "_-")
	return c.provide(ctx, stream, topics, func(what string) { b.Log.Info().Msg(what) })
}

// provide makes a stream take the topics that match the patterns. It leaves a pattern to other streams if they take any of its topics.
func (c *Conn) provide(ctx context.Context, want wantedStream, patterns []string, did func(string)) error {
	own, err := c.Info(ctx, want.Name)
	if err != nil {
		return err
	}
	var subjects, added []string
	if own != nil {
		subjects = own.Config.Subjects
	}
	for _, pattern := range patterns {
		filter := filterOf(pattern)
		takers, err := c.eventStreams(ctx, filter)
		switch others := slices.ContainsFunc(takers, func(s *jetstream.StreamInfo) bool { return s.Config.Name != want.Name }); {
		case err != nil:
			return err
		case others, anyCovers(subjects, filter), len(takers) > 0 && (filter == ">" || own == nil || own.Config.Metadata[ownKey] == ""):
		case filter == ">" || !isSubject(filter):
			return Fatalf("begin topic with a fixed word and a dot, or list the topics in allowed_topics, or create the streams yourself",
				"no stream can take all subjects of the form %s", pattern)
		case covers(filter, c.nc.NewInbox()):
			return Fatalf("choose a sink.nats.inbox_prefix that no topic begins like", "a stream for %s would also store the replies to walferry", filter)
		default:
			subjects = append(slices.DeleteFunc(subjects, func(s string) bool { return covers(filter, s) }), filter)
			added = append(added, filter)
		}
	}
	switch {
	case added == nil:
		return nil
	case own == nil:
		return c.createForEvents(ctx, want, subjects, patterns, did)
	case own.Config.Metadata[ownKey] == "":
		return Fatalf("add that subject to the stream, or choose another sink.nats.stream.name",
			"no stream takes %s, and walferry does not change stream %s, which it has not created", added[0], want.Name)
	}
	own.Config.Subjects = subjects
	if err := c.call(ctx, "STREAM.UPDATE."+want.Name, own.Config, own); err != nil {
		return fmt.Errorf("add subjects to stream %s: %w", want.Name, err)
	}
	did(fmt.Sprintf("added %s to stream %s", strings.Join(added, ", "), want.Name))
	return nil
}

func (c *Conn) createForEvents(ctx context.Context, want wantedStream, subjects, patterns []string, did func(string)) error {
	account, err := c.accountInfo(ctx)
	if err != nil {
		return err
	}
	info, err := c.create(ctx, jetstream.StreamConfig{
		Name: want.Name, Description: "Events, published by walferry", Subjects: subjects, Metadata: map[string]string{ownKey: "1"},
		MaxAge: want.MaxAge, MaxBytes: int64(want.MaxBytes), Duplicates: want.DuplicateWindow, AllowAtomicPublish: account.API.Level >= batchLevel,
	}, want.sizing)
	if err != nil {
		return err
	}
	if !slices.Equal(info.Config.Subjects, subjects) { // another process was faster
		return c.provide(ctx, want, patterns, did)
	}
	what := fmt.Sprintf("created stream %s for %s: %s", want.Name, strings.Join(subjects, ", "), describe(&info.Config))
	if want.parts == 0 && info.Config.MaxBytes > 0 && info.Config.MaxBytes < int64(want.MaxBytes) {
		what += fmt.Sprintf(" (reduced from %v to fit JetStream's limits)", want.MaxBytes)
	}
	did(what)
	return nil
}

// eventStreams is streams without buckets, object stores and dead letters. No topic begins like their subjects.
func (c *Conn) eventStreams(ctx context.Context, filter string) ([]*jetstream.StreamInfo, error) {
	all, err := c.streams(ctx, filter)
	return slices.DeleteFunc(all, func(s *jetstream.StreamInfo) bool {
		return !slices.ContainsFunc(s.Config.Subjects, func(subject string) bool { return subject[0] != '$' && !strings.HasPrefix(subject, "__") })
	}), err
}

// describe says how a stream keeps its messages.
func describe(cfg *jetstream.StreamConfig) string {
	age, size := "no limit of age", "no limit of size"
	if cfg.MaxAge > 0 {
		age = "keeps messages for " + cfg.MaxAge.String()
	}
	if cfg.MaxBytes > 0 {
		size = "at most " + config.Size(cfg.MaxBytes).String()
	}
	return fmt.Sprintf("%s storage, replicas: %d, %s, %s", strings.ToLower(cfg.Storage.String()), cfg.Replicas, age, size)
}
