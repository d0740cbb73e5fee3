package natsstate

import (
	"cmp"
	"context"
	"crypto/rand"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

// headerAdded is the header of a purged letter. It has the time of the original.
const headerAdded = "walferry-added"

// headerAddition tells one addition to the number of purged messages from another.
const headerAddition = "walferry-addition"

// purgedSubject is that of the number of messages that Purge has deleted, for all databases. Expired does not count those.
func (q Letters) purgedSubject() string { return q.root() + "v1.purged" }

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

// Purge implements state.Letters. It stores the stub of a letter, deletes the original, and then counts the deletion. If it is killed before that,
// the deletion looks like an expiry, which only causes doubt.
func (q Letters) Purge(ctx context.Context, stub func(*state.Letter) []byte) (n state.Purged, err error) {
	err = q.Store.with(ctx, func(c *natsbroker.Conn) error {
		return q.scan(ctx, c, func(m *natsbroker.Message, l *state.Letter) error {
			if !l.NeedsPurge() {
				return nil
			}
			if l.WAL = stub(l); l.WAL == nil {
				return nil
			}
			data, err := encodeLetter(l)
			if err != nil {
				return err
			}
			header := nats.Header{jetstream.ExpectedLastSubjSeqHeader: {strconv.FormatUint(m.Sequence, 10)}, headerAdded: {l.Time.Format(time.RFC3339Nano)}}
			if _, err := c.Put(ctx, m.Subject, header, data); unlessThere(err) != nil {
				return err
			}
			finishing := context.WithoutCancel(ctx) // each request has a limit of its own
			deleted, err := q.deleteLetter(finishing, c, m)
			if err == nil {
				n.Letters++
			}
			return cmp.Or(err, q.countPurged(finishing, c, deleted))
		})
	})
	return n, err
}

// deleteLetter deletes the parts of a letter, and then the message that names them. It returns the number of deleted messages.
func (q Letters) deleteLetter(ctx context.Context, c *natsbroker.Conn, m *natsbroker.Message) (n int64, err error) {
	var sequences []uint64
	for subject := range q.partSubjects(m) {
		part, err := c.Last(ctx, q.stream(), subject)
		if err != nil {
			return 0, err
		}
		if part != nil {
			sequences = append(sequences, part.Sequence)
		}
	}
	for _, sequence := range append(sequences, m.Sequence) {
		deleted, err := c.Delete(ctx, q.stream(), sequence)
		if err != nil {
			return n, err
		}
		if deleted {
			n++
		}
	}
	return n, nil
}

// countPurged adds to the number of purged messages. The purges of other databases may do so at the same moment.
func (q Letters) countPurged(ctx context.Context, c *natsbroker.Conn, more int64) error {
	if more == 0 {
		return nil
	}
	addition := rand.Text()
	for {
		n, last, err := q.purged(ctx, c)
		if err != nil || last.Header.Get(headerAddition) == addition { // only the acknowledgement was lost
			return err
		}
		header := nats.Header{jetstream.ExpectedLastSubjSeqHeader: {strconv.FormatUint(last.Sequence, 10)}, headerAddition: {addition}}
		_, err = c.Put(ctx, q.purgedSubject(), header, strconv.AppendInt(nil, n+more, 10))
		if natsbroker.Code(err) != jetstream.JSErrCodeStreamWrongLastSequence {
			return err
		}
	}
}

// purged returns the number of purged messages, and the message that says so. That is empty before the first purge.
func (q Letters) purged(ctx context.Context, c *natsbroker.Conn) (n int64, _ natsbroker.Message, _ error) {
	last, err := c.Last(ctx, q.stream(), q.purgedSubject())
	if last == nil {
		return 0, natsbroker.Message{}, err
	}
	n, _ = strconv.ParseInt(string(last.Data), 10, 64) // a number that cannot be read explains no deletion
	return n, *last, nil
}
