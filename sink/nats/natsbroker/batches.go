package natsbroker

import (
	"crypto/rand"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/sink/window"
)

// The headers of an atomic batch. The stream stores them with the messages.
const (
	headerBatchID       = "Nats-Batch-Id"
	headerBatchSequence = "Nats-Batch-Sequence"
	headerBatchCommit   = "Nats-Batch-Commit"
)

const (
	// minBatch is the least size that pays: a stream without replicas writes and syncs files of its own for each batch.
	minBatch = 16
	// maxBatch is half of what servers allow by default. After a failure, so many messages go one at a time.
	maxBatch = 500
	// batchRoom is more than the headers of a batch take, besides the name of the stream.
	batchRoom = 128
	// batchRest is how long a server keeps an unfinished batch. A stream has only 50 places for them, so none is begun for that long after a refusal.
	batchRest = 10 * time.Second
	// batchLevel is the level of JetStream's API from which on a stream can allow batches, that of nats-server 2.12.
	batchLevel = 2

	codeBatchTooLarge  jetstream.ErrorCode = 10199
	codeBatchDuplicate jetstream.ErrorCode = 10201
)

var _ window.Batcher[flight] = (*link)(nil)

// batching is what a sink has learned from the batches that a stream has refused.
type batching struct {
	limit   atomic.Int64 // of messages in a batch
	refused atomic.Pointer[time.Time]
}

func (b *batching) rests() bool {
	at := b.refused.Load()
	return at != nil && time.Since(*at) < batchRest
}

// takesBatches reports whether batches may go to a stream. Any other recipient of a message gets the headers of its batch, and another stream then
// refuses it. That is certain with republish. Imports of other accounts and leaf nodes cannot be seen from here, so the user has to agree.
func (l *link) takesBatches(cfg *jetstream.StreamConfig) bool {
	return l.batches && cfg.AllowAtomicPublish && cfg.RePublish == nil
}

const (
	batchesKey = "sink.nats.atomic_batches"
	// onlyBySources is the condition under which batches are safe.
	onlyBySources = "other streams get these events only by sources or mirror"
	turnBatchesOn = "if " + onlyBySources + ", set " + batchesKey + ": true"
)

// advisingBatches returns a broker.Config.Busy that adds the advice to turn batches on.
func advisingBatches(tell func(*broker.BusyKey)) func(*broker.BusyKey) {
	return func(key *broker.BusyKey) {
		if key != nil {
			key.Hint = turnBatchesOn
		}
		tell(key)
	}
}

// Joins implements window.Batcher.
func (l *link) Joins(batch []*message, m *message) bool {
	t, subject := l.targets.likely(m.Topic)
	switch {
	case t == nil, !l.takesBatches(&t.Config), !t.noted.Load(), t.refuses(subject) != "", len(batch) >= int(t.batching.limit.Load()):
		return false
	case len(batch) == 0 && (t.batching.rests() || l.recalled.has(m.Data.id())), len(batch) > 0 && t != batch[0].Data.target:
		return false
	}
	m.Data.target = t
	headers := sizeOf(m.Data.fields) + batchRoom + len(t.Config.Name)
	size := headers + len(m.Value)
	return headers <= maxHeaders && size <= int(l.maxPayload.Load()) && !t.tooSmallFor(size)
}

// SendBatch implements window.Batcher. Only the last message asks for an answer: if an earlier one is refused, lost or mapped to another stream,
// the batch has a gap, and nothing is stored.
func (l *link) SendBatch(batch []*message) error {
	t, id, last := batch[0].Data.target, []string{rand.Text()}, len(batch)-1
	for i, m := range batch {
		t.use(m.Topic)
		l.fill(m)
		l.msg.Header[headerBatchID] = id
		l.msg.Header.Set(headerBatchSequence, strconv.Itoa(i+1))
		switch i {
		case 0:
			l.msg.Header.Set(jetstream.ExpectedStreamHeader, t.Config.Name)
		case last:
			l.msg.Header.Set(headerBatchCommit, "1")
			l.expect(m, t, batch)
		}
		if err := l.publish(); err != nil {
			return err
		}
	}
	return nil
}

// batchAnswered handles the answer to a batch, which has the sequence of its last message. Single messages find out what is wrong with any other.
func (l *link) batchAnswered(last *message, a answer) {
	batch, t, floor := last.Data.batch, last.Data.target, last.Data.floor
	if a.Error == nil && a.Stream == t.Config.Name && a.Count == len(batch) {
		sequence := a.Sequence - uint64(len(batch))
		for _, m := range batch {
			sequence++
			l.acknowledge(m, t, floor, sequence)
			floor = 0
		}
		return
	}
	switch {
	case a.Error == nil, passes(a.Error):
	case a.Error.ErrorCode == codeBatchDuplicate:
		batch[0].Data.repeats = true
	case a.Error.ErrorCode == codeBatchTooLarge:
		t.batching.limit.Store(int64(len(batch) / 2))
	case t.batching.refused.Swap(new(time.Now())) == nil:
		l.targets.log.Info().Str("stream", t.Config.Name).Str("reason", a.Error.Description).
			Msg("a stream has refused an atomic batch, sending one event of a key at a time for a while")
	}
	l.out.Split(batch)
}

// checkBatches adds a note about a stream if the configuration asks for batches: why it gets none, or what they mean for other streams.
func (b Broker) checkBatches(found *finding.List, cfg *jetstream.StreamConfig) {
	const slow = "each event then waits for the acknowledgement of the one before it with the same key, so a busy key is slow"
	switch name := "stream " + cfg.Name; {
	case !b.AtomicBatches:
	case cfg.RePublish != nil:
		found.Add(finding.Note, name, "republishes its messages, so it gets no atomic batches", slow)
	case !cfg.AllowAtomicPublish:
		found.Add(finding.Note, name, "does not allow atomic batches", slow, "with nats-server 2.12 or newer, turn allow_atomic on for the stream")
	default:
		found.Add(finding.Note, name, "gets the events of busy keys in atomic batches",
			"another stream that takes the same subjects, for example in an account that imports them, loses those events without an error",
			"make sure that "+onlyBySources+", or remove "+batchesKey)
	}
}
