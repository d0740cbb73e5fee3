package consumers

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

const (
	// markPrefix and a group are the key of a mark: a record among the dead letters, without their headers.
	// Its value is the offset in its partition before which all letters of that group are replayed. The last mark counts.
	markPrefix = markType + ":"
	// markType is its header eventType. With that and an ID, a reader of the topic can skip it like any unknown event.
	markType = "walferry-replayed"

	// headerLetter is on the copy of a dead letter, and names that letter: PARTITION/OFFSET/TIMESTAMP.
	headerLetter = "consume-letter"
)

// positions has an offset for each partition of the dead letters.
type positions map[int32]int64

// progress says which dead letters of a group were replayed.
//
// A replay that is complete stores that twice. Its marks follow their dead letters, so they last as long as those.
// The offsets of the consumer group GROUP.replay expire, but are all that releases up to 0.10.0 read and write.
// A replay that is interrupted leaves only its copies.
type progress struct {
	topic, group string
	replayer     string // GROUP.replay, as a consumer group and as a topic

	marked positions       // the letters before these offsets have a mark
	done   positions       // the letters before these offsets have a mark or a commit
	copied map[string]bool // later letters that the replay topic has, by nameOf
}

func (p *progress) readOffsets(ctx context.Context, client *kgo.Client) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var committed kadm.OffsetResponses
	err := kafkaclient.Retry(ctx, func() (err error) { // kadm does not wait for a coordinator that is being elected
		committed, err = kadm.NewClient(client).FetchOffsets(ctx, p.replayer)
		return cmp.Or(err, committed.Error())
	})
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return fmt.Errorf("read the progress of earlier replays, the offsets of group %q: %w", p.replayer, err)
	}
	for partition, commit := range committed[p.topic] {
		p.done[partition] = max(commit.At, 0)
	}
	return nil
}

// marks has the last marks of each group.
type marks map[string]positions

func (m marks) note(r *kgo.Record) error {
	group, hasPrefix := strings.CutPrefix(string(r.Key), markPrefix)
	if !hasPrefix || header(r, broker.LetterGroup) != "" {
		return nil
	}

	if before, err := strconv.ParseInt(string(r.Value), 10, 64); err == nil {
		if m[group] == nil {
			m[group] = positions{}
		}
		m[group][r.Partition] = min(before, r.Offset) // a mirror of the topic may have lower offsets
	}
	return nil
}

func (p *progress) noteCopy(r *kgo.Record) error {
	name := header(r, headerLetter)
	var partition int32
	var offset int64
	if _, err := fmt.Sscanf(name, "%d/%d/", &partition, &offset); err == nil && offset >= p.done[partition] {
		p.copied[name] = true
	}
	return nil
}

// nameOf identifies a dead letter. The timestamp tells it from those of a topic that was created again.
func nameOf(letter *kgo.Record) string {
	return fmt.Sprintf("%d/%d/%d", letter.Partition, letter.Offset, letter.Timestamp.UnixMilli())
}

func (p *progress) isReplayed(letter *kgo.Record) bool {
	return letter.Offset < p.done[letter.Partition] || p.copied[nameOf(letter)]
}

// store records that the letters before these offsets are replayed. If the marks fail, it still commits.
func (p *progress) store(ctx context.Context, client *kgo.Client, before positions) error {
	partitions := slices.Collect(maps.Keys(before))
	var marks []*kgo.Record
	for _, partition := range partitions {
		marks = append(marks, &kgo.Record{
			Topic:     p.topic,
			Partition: partition,
			Key:       []byte(markPrefix + p.group),
			Value:     strconv.AppendInt(nil, before[partition], 10),
			Headers:   []kgo.RecordHeader{{Key: "id", Value: []byte(rand.Text())}, {Key: "eventType", Value: []byte(markType)}},
		})
	}
	var markErr error
	commits := kadm.Offsets{}
	for i, err := range produceAll(ctx, client, marks) {
		markErr = cmp.Or(markErr, err)
		partition := partitions[i]
		offset := before[partition]
		if err == nil && marks[i].Offset == offset { // once it is deleted, the mark must not count as a lost letter
			offset++
		}
		commits.AddOffset(p.topic, partition, max(offset, p.done[partition]), -1)
	}
	commitErr := kadm.NewClient(client).CommitAllOffsets(ctx, p.replayer, commits)
	switch {
	case markErr != nil:
		return hint.Errorf("let the user write to that topic, and run the command again before Kafka deletes the offsets of group "+p.replayer,
			"all dead letters are sent, but a later replay may repeat them: mark them in topic %q: %v", p.topic, markErr)
	case commitErr != nil:
		return fmt.Errorf("all dead letters are sent and marked: commit offsets of group %q: %w", p.replayer, commitErr)
	}
	return nil
}
