package kafkastate

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// timeout limits each wait for the brokers. It is longer than a dead producer's transaction can stay open.
const timeout = time.Minute

// withReader calls do if the dead-letter topic exists.
func (q Letters) withReader(ctx context.Context, do func(*kafkaclient.Reader) error) (err error) {
	defer func() {
		if errors.Is(err, kerr.TopicAuthorizationFailed) && strings.Contains(err.Error(), q.Topic) { // a visit may fail for another topic
			err = hint.Errorf("grant the client READ on topic "+q.Topic+", even if it does not exist yet: only the dead letters say which events were left out", "%v", err)
		}
	}()
	opts, err := q.Store.Broker.ContactedClient(ctx)
	if err != nil {
		return err
	}
	// The fetches are small, because the parts of a large letter may be hundreds of times larger once they are decompressed.
	reader, err := kafkaclient.NewReader(ctx, opts, kafkaclient.ReaderOptions{Timeout: timeout, Samples: true})
	if err != nil {
		return err
	}
	defer reader.Close()
	if partitions, err := reader.Partitions(ctx, q.Topic); err != nil || partitions == 0 {
		return kafkaclient.WithCause(ctx, err)
	}
	return do(reader)
}

// Version implements state.Letters.
func (q Letters) Version(ctx context.Context) (version string, err error) {
	err = q.withReader(ctx, func(r *kafkaclient.Reader) error {
		ranges, err := r.Ranges(ctx, q.Topic)
		version = fmt.Sprint(ranges)
		return err
	})
	return version, err
}

// Expired implements state.Expiring.
func (q Letters) Expired(ctx context.Context) (offsets int64, err error) {
	err = q.withReader(ctx, func(r *kafkaclient.Reader) error {
		ranges, err := r.Ranges(ctx, q.Topic)
		for p, kept := range ranges {
			if p.Number == 0 && err == nil {
				kept.From, err = q.expiredBefore(ctx, kept.From)
			}
			offsets += kept.From
		}
		return err
	})
	return offsets, err
}

// read visits each tombstone of the database, and the last part of each of its letters.
func (q Letters) read(ctx context.Context, limit state.ReadLimit, visit func(of letterHash, r *kgo.Record, event joinedValue) error) error {
	open := joiner{}
	return q.withReader(ctx, func(reader *kafkaclient.Reader) error {
		return reader.Read(ctx, []string{q.Topic}, time.Time{}, func(r *kgo.Record) error {
			slot := header(r, headerSlot)
			isLetter := slot != ""
			isOurs := header(r, headerDatabase) == q.Database && slot == q.Slot
			isWanted := isOurs || q.Database == ""
			if !isLetter || !isWanted {
				return nil
			}
			of := letterHashOf(r)
			if event, complete := open.add(of, r, limit); complete {
				return visit(of, r, event)
			}
			return nil
		}, func(int64, int64) {})
	})
}

// Scan implements state.Letters. It reads the topic twice: first to index where each letter stands first, and how it was closed.
func (q Letters) Scan(ctx context.Context, visit func(*state.Letter) error) error {
	const nameBytes, placeBytes = len(letterHash{}), 12
	outcomes := []state.Outcome{state.Open, state.Discarded, state.Superseded, state.Published}
	place := func(r *kgo.Record) []byte {
		return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, uint32(r.Partition)), uint64(r.Offset))
	}
	index := spill.NewTable(nameBytes+2+placeBytes, nameBytes) // so a letter sorts first, then its stub, then its tombstone
	defer index.Close()
	err := q.read(ctx, state.HeadBytes, func(of letterHash, r *kgo.Record, _ joinedValue) error {
		outcome := max(0, slices.Index(outcomes, state.Outcome(header(r, headerClosed)))) // an unknown outcome closes nothing
		order := []byte{byte(outcome), 1}
		if isStub(r) {
			order[1] = 0
		}
		return index.Add(of[:], order, place(r))
	})
	if err != nil || index.Empty() {
		return err
	}
	return q.read(ctx, q.Limit, func(of letterHash, r *kgo.Record, event joinedValue) error {
		var l *state.Letter
		for entry, err := range index.Find(of[:]) {
			if err != nil || l == nil && !bytes.HasSuffix(entry, place(r)) {
				return err
			}
			if l == nil {
				l = parseLetter(r)
			}
			l.WAL = event.wal
			l.Outcome = outcomes[entry[nameBytes]]
		}
		if l == nil { // it was added after the first read
			return nil
		}
		if event.oversized {
			l.SkipEvent()
		}
		return visit(l)
	})
}
