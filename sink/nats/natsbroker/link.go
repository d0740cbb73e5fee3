package natsbroker

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/window"
)

// maxSent limits the messages that wait for an answer. A server drops what exceeds the queue of a stream, which had 10,000 places before 2.12.
const maxSent = 4096

// maxPending limits the messages that are not acknowledged. Each takes about a kilobyte besides its bytes.
const maxPending = 6144

// message is an event on its way.
type message = window.Message[flight]

// flight is what the link keeps with a message.
type flight struct {
	fields  []field // the first is the id
	via     string  // the stream that a mapping leads it to, if that stream has not kept it
	repeats bool    // it began a batch that was refused for a duplicate

	// The following are set for each try.
	target   *target    // nil if no stream takes its subject
	known    known      // the streams as they were before it was sent
	batch    []*message // not nil if it ends a batch
	foreign  bool       // a subscriber has replied; guarded by link.mu
	floor    uint64     // the last sequence that its stream had acknowledged
	due      time.Time
	silences int // how many tries got no answer
}

func (f *flight) id() string { return f.fields[0].value }

// link implements window.Link.
type link struct {
	*Conn
	out         *window.Sink[flight]
	targets     targets
	losses      *lossWatch
	refusals    *Refusals
	recalled    recalled
	maxPayload  atomic.Int64 // see readMaxPayload
	prefix      string       // of topics
	cloudEvents []string     // see Broker
	batches     bool         // see config.NATS.AtomicBatches
	goroutines  sync.WaitGroup

	// Publish uses these.
	ids     *window.IDs
	encoder encoder

	noting sync.Mutex                                   // serializes the calls of using
	using  func(context.Context, broker.Identity) error // may be nil

	answers answerParser // answered uses it

	// Send uses these.
	msg    nats.Msg
	values []string
	reply  []byte // inbox, with room for a number

	inbox   string // a reply's subject is this and the number of the try
	mu      sync.Mutex
	tries   uint64
	waiting map[uint64]*message // by the number of their try
	doubts  chan doubt
}

// watchedSink is the sink. It implements broker.LossWatcher.
type watchedSink struct {
	*window.Sink[flight]
	*lossWatch
	alive context.Context
}

func (s watchedSink) Await(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-s.alive.Done():
		return context.Cause(s.alive)
	}
}

// Prepare implements window.Link.
func (l *link) Prepare(ctx context.Context, m *message, ev *decode.Event) error {
	if !isSubject(m.Topic) {
		return route.Reject(route.Unroutable, "its topic is no NATS subject: it has a dot at an end, or two in a row")
	}
	cloudEvents := l.cloudEvents != nil && route.Allows(l.cloudEvents, m.Topic[len(l.prefix):])
	m.Data = flight{fields: l.encoder.encode(m.Data.fields[:0], &m.Message, l.ids.OfWrite(&m.Ref, ev), cloudEvents)}
	size := sizeOf(m.Data.fields)
	if size > maxHeaders {
		return route.Reject(route.TooLarge, "its key and headers have %d bytes, JetStream allows %d", size, maxHeaders)
	}
	size += len(m.Value)
	if size > int(l.maxPayload.Load()) && size > l.readMaxPayload() {
		return route.Reject(route.TooLarge, "it has %d bytes with its headers, max_payload of the NATS server allows %d", size, l.maxPayload.Load())
	}
	t, err := l.targets.find(ctx, m.Topic)
	if err != nil {
		return err
	}
	limit, err := l.limiting(ctx, t, m.Topic, size)
	if err != nil {
		return err
	}
	if limit.tooSmallFor(size) {
		return route.Reject(route.Refused, "it has %d bytes with its headers, max_msg_size of stream %s allows %d", size, limit.Config.Name, limit.Config.MaxMsgSize)
	}
	if t == nil {
		m.Data.fields[0].value = unchecked + m.Data.id()[len(unchecked):]
		return nil
	}
	return l.note(ctx, t)
}

// readMaxPayload reads the limit, which a server may change at any time. Events within the last one do not ask, because the client holds its
// lock while a write blocks. If the client then refuses one, the next sink rejects it.
func (l *link) readMaxPayload() int {
	limit := l.MaxPayload()
	l.maxPayload.Store(int64(limit))
	return limit
}

// note tells broker.Config.Using of a stream, once. No acknowledgement of the stream counts before that.
func (l *link) note(ctx context.Context, t *target) error {
	if t.noted.Load() {
		return nil
	}
	l.noting.Lock()
	defer l.noting.Unlock()
	if l.using != nil {
		if err := l.using(ctx, identity(t.Config.Name, t.Created)); err != nil {
			return err
		}
	}
	t.noted.Store(true)
	return nil
}

// Send implements window.Link.
func (l *link) Send(m *message) error {
	if seen, ok := l.recalled.find(m.Data.id()); ok {
		l.acknowledge(m, seen.target, 0, seen.sequence)
		return nil
	}
	t, why, err := l.destination(m)
	if err != nil {
		return err
	}
	if why != "" {
		l.out.Again(m, backOff(m), why)
		return nil
	}
	t.use(m.Topic)
	l.fill(m)
	l.expect(m, t, nil)
	return l.publish()
}

// destination returns the stream that is expected to take m, or nil. why is not empty if m must not be sent yet.
func (l *link) destination(m *message) (t *target, why string, err error) {
	switch {
	case m.Data.via != "":
		t, err = l.targets.named(l.alive, m.Data.via)
		if t == nil {
			return nil, fmt.Sprintf("stream %s has answered, but is not in walferry's account and domain: log in to those of the stream", m.Data.via), err
		}
		return t, t.refuses(anySubject), err
	case m.Tries > 1:
		t, err = l.targets.findAnew(l.alive, m.Topic)
	default:
		t, err = l.targets.find(l.alive, m.Topic)
	}
	return t, t.refuses(m.Topic), err
}

// fill makes l.msg the message m.
func (l *link) fill(m *message) {
	clear(l.msg.Header)
	l.values = l.values[:0]
	for _, f := range m.Data.fields {
		if earlier := l.msg.Header[f.name]; earlier != nil {
			l.msg.Header[f.name] = append(earlier, f.value)
			continue
		}
		n := len(l.values)
		l.values = append(l.values, f.value)
		l.msg.Header[f.name] = l.values[n : n+1 : n+1]
	}
	l.msg.Subject, l.msg.Data, l.msg.Reply = m.Topic, m.Value, ""
}

// expect lets l.msg ask for an answer, for m or for the batch that it ends.
func (l *link) expect(m *message, t *target, batch []*message) {
	f := &m.Data
	f.target, f.known, f.batch, f.foreign = t, l.targets.known(), batch, false
	f.due = time.Now().Add(min(firstTry<<min(f.silences, 4), lastTry))
	if t != nil {
		f.floor = t.end.last.Load()
	}
	l.mu.Lock()
	l.tries++
	l.waiting[l.tries] = m
	l.mu.Unlock()
	l.reply = strconv.AppendUint(append(l.reply[:0], l.inbox...), l.tries, 36)
	l.msg.Reply = string(l.reply)
}

// publish sends l.msg.
func (l *link) publish() error {
	if err := l.nc.PublishMsg(&l.msg); err != nil {
		if errors.Is(err, nats.ErrMaxPayload) {
			return broker.NewError(sink.Retry, "", fmt.Errorf("max_payload of the NATS server was just lowered to %d: %w", l.readMaxPayload(), err))
		}
		if errors.Is(err, nats.ErrConnectionClosed) {
			<-l.alive.Done() // the client is about to say why
		}
		l.broken(err)
		return context.Cause(l.alive)
	}
	return nil
}

// take returns the message that a reply is for, or nil if its try was given up. A foreign reply is only noted: the stream's may follow.
func (l *link) take(reply string, foreign bool) *message {
	try, _ := strconv.ParseUint(strings.TrimPrefix(reply, l.inbox), 36, 64) // no try has the number 0
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.waiting[try]
	if m != nil && foreign {
		m.Data.foreign = true
		return nil
	}
	delete(l.waiting, try)
	return m
}

// Close implements window.Link.
func (l *link) Close() {
	l.Conn.Close()
	l.goroutines.Wait()
}

const (
	// lastTry is the longest wait for the answer to a message. The wait doubles from firstTry, so that a slow server is not flooded.
	lastTry  = 32 * time.Second
	maxPause = 2 * time.Second
)

// backOff returns the pause before the next try of a message that was refused.
func backOff(m *message) time.Duration { return min(retryPause<<min(m.Tries-1, 5), maxPause) }

// answer is JetStream's answer to a message.
type answer struct {
	jetstream.PubAck
	Error *jetstream.APIError
	Count int // of the messages in a batch
}

// maxUsual limits the streams whose answers are read quickly.
const maxUsual = 256

// answerParser reads answers. One that differs from an earlier one only in the sequence at its end needs no allocation.
type answerParser struct {
	usual map[string]answer // by the text before the sequence
}

func (p *answerParser) parse(data []byte) answer {
	head, tail, _ := bytes.Cut(data, []byte(`,"seq":`))
	digits, closed := bytes.CutSuffix(bytes.TrimLeft(tail, " "), []byte("}"))
	sequence, err := strconv.ParseUint(string(digits), 10, 64)
	plain := closed && err == nil
	if a, ok := p.usual[string(head)]; ok && plain {
		a.Sequence = sequence
		return a
	}
	parsed := new(answer)
	err = json.Unmarshal(data, parsed) // another subscriber may reply with anything
	if err == nil && plain && parsed.Error == nil && len(p.usual) < maxUsual {
		if p.usual == nil {
			p.usual = map[string]answer{}
		}
		p.usual[string(head)] = *parsed
	}
	return *parsed
}

// answered handles a reply. The client calls it serially.
func (l *link) answered(reply *nats.Msg) {
	a := l.answers.parse(reply.Data)
	unheard := len(reply.Data) == 0 && reply.Header.Get("Status") == "503" // no responders: the stream has no leader, or there is none
	foreign := !unheard && a.Error == nil && (a.Sequence == 0 || a.Stream == "")
	switch m := l.take(reply.Subject, foreign); {
	case m == nil:
	case m.Data.batch != nil:
		l.batchAnswered(m, a)
	case a.Error != nil:
		l.refused(m, cmp.Or(a.Stream, m.Data.target.name()), a.Error)
	case unheard:
		l.out.Again(m, backOff(m), l.whyUnanswered(m, m.Tries > 6, "has no leader"))
	default:
		l.accepted(m, a)
	}
}

// accepted handles an acknowledgement. It may come from another stream than expected, if the subject is mapped or has moved.
func (l *link) accepted(m *message, a answer) {
	t, floor := m.Data.target, m.Data.floor
	l.targets.went(t.name(), a.Stream)
	trusted := t.name() == a.Stream
	if !trusted {
		t, floor = m.Data.known.named(a.Stream), 0
		trusted = t != nil && t.refuses(anySubject) == ""
		t.use(anySubject)
	}
	if !trusted || a.Duplicate || !t.noted.Load() {
		l.doubts <- doubt{m, a} // there is room for all that are sent
		return
	}
	l.acknowledge(m, t, floor, a.Sequence)
}

// acknowledge ends a message that a stream has stored. See lossWatch.stored for floor.
func (l *link) acknowledge(m *message, t *target, floor, sequence uint64) {
	if l.losses.reveals(t.end, floor, sequence) {
		// A later review would report the cause as a second loss, and so undo a repair that has followed the first.
		if err := l.targets.lookIfReplaced(l.alive, t); err != nil {
			l.end(err)
		}
	}
	l.losses.stored(t.end, floor, sequence, m.Data.id())
	m.Data.batch, m.Data.known = nil, nil
	l.out.Ack(m, int64(sequence))
}

// whyUnanswered returns the reason to wait for a message that no stream has answered.
func (l *link) whyUnanswered(m *message, long bool, symptom string) string {
	t, subject := l.targets.likely(m.Topic)
	switch {
	case t == nil:
		return fmt.Sprintf("no stream takes subject %s: run `walferry init`, or add the subject to a stream", m.Topic)
	case m.Data.foreign:
		return fmt.Sprintf("a subscriber of %s replies, but stream %s does not: start a majority of its servers", m.Topic, t.Config.Name)
	case subject == anySubject:
		return lasting(long, fmt.Sprintf("no stream takes subject %s, unless it is mapped to stream %s, which then %s", m.Topic, t.Config.Name, symptom))
	}
	return lasting(long, fmt.Sprintf("stream %s %s: start a majority of its servers, and check that no mapping leads its subjects away", t.Config.Name, symptom))
}

// lasting returns why if a condition has lasted longer than an election does.
func lasting(long bool, why string) string {
	if long {
		return why
	}
	return ""
}

func (l *link) refused(m *message, stream string, refusal *jetstream.APIError) {
	switch code := refusal.ErrorCode; {
	case code == codeNotStored, code == codeAccountFull, code == codeServerFull:
		l.out.Again(m, backOff(m), fmt.Sprintf("stream %s is full (%s): %s", stream, refusal.Description, howToMakeRoom(stream, refusal, m.Data.known.named(stream))))
	case passes(refusal):
		l.out.Again(m, backOff(m), lasting(m.Tries > 6, fmt.Sprintf("stream %s answers: %s", stream, refusal.Description)))
	default:
		if code == jetstream.JSErrCodeStreamMessageExceedsMaximum && stream != m.Data.target.name() {
			l.refusals.add(m.Topic, stream)
		}
		l.out.Fail(m, explain(fmt.Errorf("stream %s: %w", stream, refusal)))
	}
}

// howToMakeRoom says what helps against a refusal for lack of room. t is nil if the stream is unknown.
func howToMakeRoom(stream string, refusal *jetstream.APIError, t *target) string {
	var raise string
	switch {
	case refusal.ErrorCode == codeAccountFull:
		raise = "raise the account's limit for storage"
	case refusal.ErrorCode == codeServerFull:
		raise = "raise the servers' max_file_store"
	case strings.Contains(refusal.Description, "maximum bytes"):
		raise = fmt.Sprintf("raise its limit with `nats stream edit %s --max-bytes SIZE`, which the account and the servers must have room for", stream)
	case strings.Contains(refusal.Description, "maximum messages"):
		raise = fmt.Sprintf("raise its limit with `nats stream edit %s`", stream)
	default:
		return "see the log of its servers, and check their disks"
	}
	if t != nil && t.Config.Retention != jetstream.LimitsPolicy {
		return raise + ", or let its consumers catch up"
	}
	return fmt.Sprintf("%s. Consuming frees nothing, but `nats stream purge %s --seq SEQUENCE` deletes the messages before a sequence: "+
		"choose one that all consumers have passed", raise, stream)
}

// expire sends messages again that got no answer, until the connection ends. If the first try is stored after all, the id drops the later of the two.
// It cannot overtake a message of its key: those before it are stored, and those after it wait. A late batch is refused as soon as its first
// message is stored.
func (l *link) expire() {
	for {
		select {
		case <-l.alive.Done():
			l.out.Abort(context.Cause(l.alive))
			return
		case <-wait.Next(firstTry / 8):
		}
		for _, m := range l.overdue(time.Now()) {
			if m.Data.batch != nil {
				l.out.Split(m.Data.batch)
				continue
			}
			m.Data.silences++
			l.out.Again(m, 0, l.whyUnanswered(m, m.Data.silences > 2, "does not answer"))
		}
	}
}

func (l *link) overdue(now time.Time) (all []*message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for try, m := range l.waiting {
		if now.After(m.Data.due) {
			all = append(all, m)
			delete(l.waiting, try)
		}
	}
	return all
}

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

// doubt is an answer that cannot be taken as it is: the stream has dropped the message as a duplicate, or the sink has not checked the stream.
type doubt struct {
	*message
	answer answer
}

// unchecked begins the id of a message whose subject no stream is known to take. A new stream without consumers may drop such a message and
// remember its id, which a later sink must not take for that of a consumed one.
const unchecked = "?"

// verifiers is how many doubts are settled at a time. After a crash, the events of about a second are duplicates.
const verifiers = 16

func (l *link) settleDoubts() {
	for {
		select {
		case d := <-l.doubts:
			if err := l.verify(d.message, d.answer); err != nil {
				l.end(err)
			}
		case <-l.alive.Done():
			return
		}
	}
}

// verify acknowledges a message if its stream has it, or may have handed it to its consumers. Otherwise it was purged or never stored, and is sent
// with its next id, which is again the same after a crash.
func (l *link) verify(m *message, a answer) error {
	t, err := l.targets.named(l.alive, a.Stream)
	if err != nil {
		return err
	}
	if t == nil {
		m.Data.via = a.Stream
		l.out.Again(m, backOff(m), "")
		return nil
	}
	if err := l.note(l.alive, t); err != nil {
		return err
	}
	retention := t.Config.Retention
	if !a.Duplicate && retention != jetstream.InterestPolicy {
		l.acknowledge(m, t, 0, a.Sequence)
		return nil
	}
	first, err := l.get(l.alive, a.Stream, query{Sequence: a.Sequence})
	if err != nil {
		return err
	}
	checked := m.Data.target.name() == a.Stream && t.takes(m.Topic) && !strings.HasPrefix(m.Data.id(), unchecked) // it had a consumer before the message was sent
	consumed := first == nil && (retention == jetstream.WorkQueuePolicy || retention == jetstream.InterestPolicy && checked)
	if !consumed && !hasID(first, m.Data.id()) {
		m.Data.fields[0].value += "+"
		if !t.takes(m.Topic) {
			m.Data.via = a.Stream
		}
		l.out.Again(m, 0, "")
		return nil
	}
	if retention == jetstream.LimitsPolicy && (m.Data.repeats || first.Header.Get(headerBatchID) != "") {
		l.recall(t, m.Data.id(), a.Sequence)
	}
	l.acknowledge(m, t, 0, a.Sequence)
	return nil
}

// The limits of one call of recall, and of what all calls keep.
const (
	recallMessages, recallBytes = 4096, 16 << 20
	maxRecalled                 = 8 * recallMessages
	recalledFor                 = 10 * time.Second
)

// recalled has the ids of messages that were just seen in their streams.
type recalled struct {
	reading sync.Mutex // one read at a time: it also finds the messages of other keys

	mu   sync.Mutex
	byID map[string]sighting
}

type sighting struct {
	target   *target
	sequence uint64
	at       time.Time
}

// recall reads the ids that follow a duplicate, so that their events are acknowledged without being sent. Batches store far more in a second
// than could be repeated one at a time before the stream forgets the ids.
func (l *link) recall(t *target, id string, sequence uint64) {
	l.recalled.reading.Lock()
	defer l.recalled.reading.Unlock()
	if l.recalled.has(id) {
		return
	}
	ctx, cancel := context.WithTimeout(l.alive, 2*firstTry)
	defer cancel()
	size := 0
	// After an error, the remaining events are sent.
	_ = l.Scan(ctx, t.StreamInfo, Span{Filter: ">", From: sequence + 1, To: sequence + recallMessages}, func(m *Message) error {
		l.recalled.add(m.Header.Get(jetstream.MsgIDHeader), sighting{t, m.Sequence, time.Now()})
		size += len(m.Data)
		if size > recallBytes {
			return errFound
		}
		return nil
	})
}

func (r *recalled) add(id string, s sighting) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byID == nil || len(r.byID) >= maxRecalled {
		r.byID = map[string]sighting{}
	}
	r.byID[strings.Clone(id)] = s // without the other headers
}

func (r *recalled) find(id string) (s sighting, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s, ok = r.byID[id]
	return s, ok && time.Since(s.at) < recalledFor
}

func (r *recalled) has(id string) bool {
	_, ok := r.find(id)
	return ok
}

// limiting returns the stream whose max_msg_size applies to a message, or nil. t takes its subject, or is nil.
func (l *link) limiting(ctx context.Context, t *target, topic string, size int) (*target, error) {
	if mapped := l.refusals.streamOf(topic); mapped != "" {
		return l.targets.named(ctx, mapped)
	}
	if t.tooSmallFor(size) {
		return l.targets.findAnew(ctx, topic)
	}
	return t, nil
}

// watch reviews the streams until the connection ends.
func (l *link) watch() {
	for {
		select {
		case <-l.alive.Done():
			return
		case <-time.After(reviewEvery):
		}
		l.readMaxPayload()
		if err := l.targets.review(l.alive, nil); err != nil {
			l.end(err)
		}
	}
}
