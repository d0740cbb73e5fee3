package natsstate

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

const (
	// headerAdded is the header of a purged letter. It has the time of the original.
	headerAdded = "walferry-added"
	// headerDeleting has purgeRecord.deleting, with spaces between the sequences.
	headerDeleting = "walferry-deleting"
	// mostDeleting is the most messages that a purgeRecord announces.
	mostDeleting = 64
)

// purgeRecord tells the deletions of purges from all others. The databases of a stream share it.
//
// A purge announces messages before it deletes them, and counts them when all are gone. So the
// record explains each of its deletions at every moment, and any purge can finish the work of another.
type purgeRecord struct {
	deleted  int64    // how many messages are counted
	deleting []uint64 // the sequences of those that are announced; the stubs of their letters are stored
	sequence uint64   // of the record's own message, or 0 before the first purge
}

func (q Letters) purgedSubject() string { return q.root() + "v1.purged" }

// readPurgeRecord leaves out a number that it cannot read, which then explains no deletion.
func (q Letters) readPurgeRecord(ctx context.Context, c *natsbroker.Conn) (purgeRecord, error) {
	last, err := c.Last(ctx, q.stream(), q.purgedSubject())
	if last == nil {
		return purgeRecord{}, err
	}

	r := purgeRecord{sequence: last.Sequence}
	r.deleted, _ = strconv.ParseInt(string(last.Data), 10, 64)
	for field := range strings.FieldsSeq(last.Header.Get(headerDeleting)) {
		if sequence, err := strconv.ParseUint(field, 10, 64); err == nil {
			r.deleting = append(r.deleting, sequence)
		}
	}
	return r, nil
}

// followPurgeRecord counts what last has announced, and announces more. It does nothing if last has a successor already.
func (q Letters) followPurgeRecord(ctx context.Context, c *natsbroker.Conn, last purgeRecord, deleting []uint64) error {
	var fields []string
	for _, sequence := range deleting {
		fields = append(fields, strconv.FormatUint(sequence, 10))
	}
	header := nats.Header{
		jetstream.ExpectedLastSubjSeqHeader: {strconv.FormatUint(last.sequence, 10)},
		headerDeleting:                      {strings.Join(fields, " ")},
	}

	deleted := last.deleted + int64(len(last.deleting))
	_, err := c.Put(ctx, q.purgedSubject(), header, strconv.AppendInt(nil, deleted, 10))
	return unlessThere(err)
}

func deletedFrom(stream *jetstream.StreamInfo) int64 {
	return int64(stream.State.LastSeq - stream.State.Msgs)
}

// countExpired returns how many messages the stream has lost, other than by a purge. The stream is nil if it does not exist.
// That takes several requests, so they are repeated until no message was deleted between them.
func (q Letters) countExpired(ctx context.Context, c *natsbroker.Conn) (expired int64, stream *jetstream.StreamInfo, err error) {
	stream, err = c.Info(ctx, q.stream())
	for stream != nil {
		record, err := q.readPurgeRecord(ctx, c)
		if err != nil {
			return 0, nil, err
		}
		left, err := q.stillThere(ctx, c, record.deleting)
		if err != nil {
			return 0, nil, err
		}
		purged := record.deleted + int64(len(record.deleting)-len(left))

		deleted := deletedFrom(stream)
		if stream, err = c.Info(ctx, q.stream()); stream == nil || deletedFrom(stream) == deleted {
			return deleted - purged, stream, err
		}
	}
	return 0, nil, err
}

// stillThere returns those of the sequences whose messages exist.
func (q Letters) stillThere(ctx context.Context, c *natsbroker.Conn, sequences []uint64) (there []uint64, _ error) {
	for _, sequence := range sequences {
		m, err := c.Get(ctx, q.stream(), sequence)
		if err != nil {
			return nil, err
		}
		if m != nil {
			there = append(there, sequence)
		}
	}
	return there, nil
}

// MayPurge implements state.PurgeChecker.
func (q Letters) MayPurge(ctx context.Context) (may bool, err error) {
	err = q.Store.with(ctx, func(c *natsbroker.Conn) error {
		info, err := c.Info(ctx, q.stream())
		may = info != nil && !info.Config.DenyDelete
		return err
	})
	if err != nil || !may {
		return false, err
	}
	return q.Store.Broker.MayCall(ctx, "STREAM.MSG.DELETE."+q.stream())
}

// Purge implements state.Letters. It stores the stubs of some letters, and then deletes the originals.
func (q Letters) Purge(ctx context.Context, stub func(*state.Letter) []byte) (n state.Purged, err error) {
	err = q.Store.with(ctx, func(c *natsbroker.Conn) error {
		stream, err := c.Info(ctx, q.stream())
		if stream == nil {
			return err
		}
		if err := q.deleteAnnounced(ctx, c, nil); err != nil {
			return err
		}

		var stubs int
		var originals []uint64
		deleteOriginals := func() error {
			for sequences := range slices.Chunk(originals, mostDeleting) {
				if err := q.deleteAnnounced(ctx, c, sequences); err != nil {
					return err
				}
			}
			n.Letters = stubs
			originals = nil
			return nil
		}

		err = q.scan(ctx, c, func(m *natsbroker.Message, l *state.Letter) error {
			if !l.NeedsPurge() {
				return nil
			}
			if l.WAL = stub(l); l.WAL == nil {
				return nil
			}

			replaced, err := q.putStub(ctx, c, m, l)
			if err != nil {
				return err
			}
			stubs++
			originals = append(originals, replaced...)

			if len(originals) < mostDeleting && hasRoomForStubs(stream) {
				return nil
			}
			return deleteOriginals()
		})
		if err != nil {
			return err
		}
		return deleteOriginals()
	})
	return n, err
}

// hasRoomForStubs reports whether a stream can take the stubs of many letters before the first original is deleted.
func hasRoomForStubs(stream *jetstream.StreamInfo) bool {
	const ample = 1 << 20
	limit := stream.Config.MaxBytes
	return limit <= 0 || limit-int64(stream.State.Bytes) >= ample
}

// putStub stores l after its original m, unless another purge has. It returns the sequences of the
// original: those of its parts, and last that of m, which names them.
func (q Letters) putStub(ctx context.Context, c *natsbroker.Conn, m *natsbroker.Message, l *state.Letter) (original []uint64, _ error) {
	data, err := encodeLetter(l)
	if err != nil {
		return nil, err
	}
	header := nats.Header{jetstream.ExpectedLastSubjSeqHeader: {strconv.FormatUint(m.Sequence, 10)}, headerAdded: {l.Time.Format(time.RFC3339Nano)}}
	if _, err := c.Put(ctx, m.Subject, header, data); unlessThere(err) != nil {
		return nil, err
	}

	for subject := range q.partSubjects(m) {
		part, err := c.Last(ctx, q.stream(), subject)
		if err != nil {
			return nil, err
		}
		if part != nil {
			original = append(original, part.Sequence)
		}
	}
	return append(original, m.Sequence), nil
}

// deleteAnnounced announces, deletes and counts messages. It first finishes what another purge has announced.
func (q Letters) deleteAnnounced(ctx context.Context, c *natsbroker.Conn, sequences []uint64) error {
	for {
		record, err := q.readPurgeRecord(ctx, c)
		if err != nil {
			return err
		}
		for _, sequence := range record.deleting {
			if err := c.Delete(ctx, q.stream(), sequence); err != nil {
				return err
			}
		}

		// A message that is gone must not be announced: it would count twice, or excuse somebody else's deletion.
		isDeleted := func(sequence uint64) bool { return slices.Contains(record.deleting, sequence) }
		if sequences, err = q.stillThere(ctx, c, slices.DeleteFunc(sequences, isDeleted)); err != nil {
			return err
		}
		if len(sequences) == 0 && len(record.deleting) == 0 {
			return nil
		}

		if err := q.followPurgeRecord(ctx, c, record, sequences); err != nil {
			return err
		}
	}
}
