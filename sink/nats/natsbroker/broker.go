// Package natsbroker is the broker NATS JetStream. The subject of a message is its topic, and any stream may take it.
//
// The traps of JetStream, and of its client:
//   - It may refuse one message and store the next. So each key has one unanswered message or atomic batch: see package window.
//   - Another stream that gets the messages of a batch refuses them, and its answer is not heard. See link.takesBatches.
//   - It refuses a whole batch for one id that it remembers. See link.batchAnswered and link.recall.
//   - An account may map a subject to another, so only the answer tells which stream has a message. See link.answered.
//   - It answers nothing while a leader moves, and the client's asynchronous publisher then waits without end or reorders. So the sink uses
//     plain requests, and sends a message again with the same id.
//   - It acknowledges and drops a message whose id it remembers, even if it no longer has the first one. See link.identify and link.verify.
//   - A stream with interest retention acknowledges and drops what no consumer wants. See target.refuses.
//   - It acknowledges before it syncs, and a stream can be deleted under a running bridge. See lossWatch.
//   - The client trims header values and replaces their line breaks, and the server obeys headers named Nats-*. See encoder.
//   - A missing right gets no answer, but an error on the connection. That ends the Conn.
//   - Direct gets, which the client prefers, may be answered by a replica that lags. So Conn asks the leader itself.
//
// test/integration/destinations/nats tests it on real servers, and examples/nats consumes its messages.
package natsbroker

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/window"
)

// Broker implements broker.Broker, broker.Prepared, broker.Checked and broker.Readable.
type Broker struct {
	config.NATS
	Database     string    // the key of the database's checkpoint
	Topics       []string  // patterns for the topics of its events
	CloudEvents  []string  // patterns for the topics that may get CloudEvents
	MaxRecords   int       // limits the number of unacknowledged messages
	DefaultSized int       // the number of streams in the configuration that share the room
	Refusals     *Refusals // may be nil
	Log          zerolog.Logger
	Dial         func(ctx context.Context, network, addr string) (net.Conn, error) // may be nil
}

// Traits implements broker.Broker.
func (b Broker) Traits() broker.Traits {
	return broker.Traits{Name: "NATS at " + strings.Join(b.Servers(), ","), Sequenced: true, SeparatesPrefixes: true, DropsRepeats: true}
}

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

// mapping returns what the account's mappings make of a subject. It returns "" if they leave it as it is, or with known false if the server
// does not tell.
//
// It asks for the trace of a message that the server delivers to nobody. That needs the permission to publish to an inbox, and a missing right ends
// a Conn, so it makes one of its own.
func (b Broker) mapping(ctx context.Context, subject string) (to string, known bool) {
	c, err := b.Connect(ctx)
	if err != nil {
		return "", false
	}
	defer c.Close()
	if !tracesMessages(c.Version()) {
		return "", false
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	defer context.AfterFunc(c.alive, cancel)()
	sub, err := c.nc.SubscribeSync(c.nc.NewInbox())
	if err != nil || c.nc.PublishMsg(traceOnly(subject, sub.Subject)) != nil {
		return "", false
	}
	for {
		var trace struct {
			Server struct{ ID string }
			Events []struct{ Type, To string }
		}
		m, err := sub.NextMsgWithContext(ctx)
		if err != nil || json.Unmarshal(m.Data, &trace) != nil {
			return "", false
		}
		for _, e := range trace.Events {
			if e.Type == "sm" && e.To != subject {
				return e.To, true
			}
		}
		if trace.Server.ID == c.nc.ConnectedServerId() { // each server on the way sends a trace
			return "", true
		}
	}
}

// traceOnly returns a message that the server delivers to nobody. It sends a trace to inbox instead.
func traceOnly(subject, inbox string) *nats.Msg {
	return &nats.Msg{Subject: subject, Header: nats.Header{"Nats-Trace-Dest": {inbox}, "Nats-Trace-Only": {"true"}}}
}

// tracesMessages reports whether a server is 2.11 or newer. An older one would deliver the message.
func tracesMessages(version string) bool {
	var major, minor int
	_, err := fmt.Sscanf(version, "%d.%d", &major, &minor)
	return err == nil && (major > 2 || major == 2 && minor >= 11)
}

// sampleOf returns a subject that matches a pattern.
func sampleOf(pattern string) string { return strings.ReplaceAll(pattern, "*", "x") }

// unmapped returns the patterns whose subjects are not known to be mapped. A stream for the others would stay empty.
func (b Broker) unmapped(ctx context.Context, patterns []string, say func(string)) (rest []string) {
	for _, pattern := range patterns {
		to, _ := b.mapping(ctx, sampleOf(pattern))
		if to == "" || covers(filterOf(pattern), to) {
			rest = append(rest, pattern)
			continue
		}
		say(fmt.Sprintf("note: the account maps subject %s to %s, so a stream of yours must take that", sampleOf(pattern), to))
	}
	return rest
}

// checkDestination is checkSubjects for subjects that may be mapped.
func (b Broker) checkDestination(ctx context.Context, c *Conn, found *finding.List, pattern string) ([]*jetstream.StreamInfo, error) {
	name, sample := "subjects "+filterOf(pattern), sampleOf(pattern)
	to, known := b.mapping(ctx, sample)
	if !known {
		found.Add(finding.Note, name, "it is unknown whether the account maps them", "events would then go to another stream than the one that is checked",
			"if it has mappings, allow walferry's user to publish to its inbox, with nats-server 2.11 or newer")
	}
	if to == "" {
		return c.checkSubjects(ctx, found, pattern)
	}
	streams, err := c.streams(ctx, to)
	switch mapped := fmt.Sprintf("the account maps %s to %s", sample, to); {
	case err != nil:
	case len(streams) == 0:
		found.Add(finding.Failure, name, mapped+", which no stream takes", "the bridge waits at an event that no stream takes", "create a stream for the mapped subjects")
	default:
		found.Add(finding.Note, name, mapped+", which goes to stream "+streams[0].Config.Name,
			"`walferry repair` cannot tell whether a row is missing, and may send rows again")
	}
	return streams, err
}

// maxTraces limits the subjects about which a reader asks, besides one for each pattern.
const maxTraces = 8

// mappings finds the topics whose messages a reader cannot find by their subject. If a topic is mapped, all of its pattern count as mapped.
type mappings struct {
	broker    Broker
	directory *directory
	traced    map[string]bool   // by subject
	streams   map[string]string // by the filter of each pattern that was asked about; "" if it is not mapped
	unknown   bool              // the server does not tell
}

func (m *mappings) leadTo(stream string) bool {
	return slices.Contains(slices.Collect(maps.Values(m.streams)), stream)
}

// streamOf returns the stream to which a subject is mapped, or "".
func (m *mappings) streamOf(ctx context.Context, subject string) (stream string, err error) {
	if strings.ContainsAny(subject, "*> ") {
		return "", nil
	}
	family := m.directory.family(subject)
	stream, asked := m.streams[family]
	if stream != "" || m.unknown || m.traced[subject] || asked && len(m.traced) >= maxTraces {
		return stream, nil
	}
	to, known := m.broker.mapping(ctx, subject)
	if to != "" {
		stream, err = m.directory.find(ctx, to)
	}
	m.traced[subject], m.streams[family], m.unknown = true, stream, !known
	return stream, err
}

// MayPublish implements broker.Authorizing. It sends messages that the server only traces.
func (b Broker) MayPublish(ctx context.Context, prefix string, topics []string) (unchecked string, err error) {
	const untraced = "the permission to publish to NATS; that needs nats-server 2.11 or newer, and the permission to publish to walferry's inbox"
	c, err := b.Connect(ctx)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if !tracesMessages(c.Version()) {
		return untraced, nil
	}
	inbox := c.nc.NewInbox()
	for _, topic := range topics {
		if !isSubject(topic) { // the event is poison
			continue
		}
		if err := c.nc.PublishMsg(traceOnly(topic, inbox)); err != nil {
			return "", explain(err)
		}
	}
	if err := c.nc.FlushTimeout(connectTimeout); err != nil {
		return "", explain(err)
	}
	switch err := c.nc.LastError(); {
	case err != nil && strings.Contains(err.Error(), inbox):
		return untraced, nil
	case err != nil:
		return "", explain(fmt.Errorf("check the permission to publish: %w", err))
	case prefix != "":
		return "the permission and the storage to create the stream of the replay, if it is missing", nil
	}
	return "", nil
}

// MayCall reports whether JetStream answers a method of its API. The method must refuse an empty request.
// It has a connection of its own, which a missing permission ends.
func (b Broker) MayCall(ctx context.Context, method string) (bool, error) {
	c, err := b.Connect(ctx)
	if err != nil {
		return false, err
	}
	defer c.Close()
	switch err := c.call(ctx, method, nil, new(struct{})); {
	case errors.Is(err, nats.ErrPermissionViolation), errors.Is(err, errUnanswered): // a leaf node drops what it may not pass on
		return false, nil
	case err != nil && Code(err) == 0:
		return false, err
	}
	return true, nil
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

// Connect connects to one of the servers, with freshly read secrets. ctx bounds only that.
func (b Broker) Connect(ctx context.Context) (*Conn, error) {
	login, err := b.Load()
	if err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	return broker.ConnectAny(ctx, login.Servers, func(ctx context.Context, server string) (*Conn, error) {
		return b.connectTo(ctx, login, server)
	}, (*Conn).Close)
}

func (b Broker) connectTo(ctx context.Context, login config.NATSLogin, server string) (_ *Conn, err error) {
	o := nats.GetDefaultOptions()
	if o.TLSConfig, err = b.LoadTLS(); err != nil {
		return nil, &config.SecretsError{Err: err}
	}
	c := &Conn{socket: &socket{ctx: ctx, dial: b.Dial}, replicas: b.Replicas, domain: b.Domain}
	c.alive, c.end = context.WithCancelCause(context.WithoutCancel(ctx))
	o.Servers = []string{server}
	o.Secure = o.TLSConfig != nil || slices.ContainsFunc(login.Servers, asksForTLS)
	o.Name = "walferry " + b.Database
	o.TLSHandshakeFirst, o.InboxPrefix = b.TLSHandshakeFirst, b.InboxPrefix
	o.CustomDialer, o.SkipHostLookup, o.AllowReconnect = c.socket, true, false
	o.Timeout, o.PingInterval, o.MaxPingsOut, o.FlusherTimeout = connectTimeout, pingEvery, int(silence/pingEvery), silence
	o.AsyncErrorCB = func(_ *nats.Conn, _ *nats.Subscription, err error) { c.broken(err) }
	o.ClosedCB = func(nc *nats.Conn) { c.broken(cmp.Or(nc.LastError(), nats.ErrConnectionClosed)) }
	logIn(&o, login)
	stop := context.AfterFunc(ctx, c.socket.close)
	c.nc, err = o.Connect()
	if err == nil {
		c.roundTrip, err = c.nc.RTT() // the server tells the account's max_payload only after the login
	}
	if !stop() {
		err = context.Cause(ctx)
	} else if errors.Is(err, nats.ErrNoServers) {
		err = explain(cmp.Or(c.socket.failure, err))
	} else {
		err = b.explainGreeting(err)
	}
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("connect to NATS at %s: %w", server, err)
	}
	return c, nil
}

// explainGreeting is explain for a server that has accepted the connection. The two may disagree on who speaks first, or in which protocol.
func (b Broker) explainGreeting(err error) error {
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	failed, _ := errors.AsType[*net.OpError](err)
	silent := errors.Is(err, io.EOF) || failed != nil && failed.Op == "read" && failed.Timeout()
	switch {
	case notTLS && b.TLSHandshakeFirst:
		return broker.NewError(sink.Fatal, "leave out sink.nats.tls_handshake_first, or set handshake_first in the server", err)
	case silent && !b.TLSHandshakeFirst:
		return broker.NewError(sink.Retry, "check that nats-server runs, and that sink.nats.url leads to it. "+
			"A server with handshake_first needs sink.nats.tls_handshake_first, and a WebSocket port needs ws:// or wss://", err)
	}
	return explain(err)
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

// directory returns a directory for the database's topics with a prefix.
func (b Broker) directory(c *Conn, prefix string) *directory {
	d := &directory{conn: c, subjects: map[string][]string{}, listed: map[string]time.Time{}}
	for _, pattern := range b.Topics {
		d.patterns = append(d.patterns, prefix+pattern)
	}
	return d
}

// Classify implements broker.Broker.
func (Broker) Classify(err error) (class sink.Class, hint string, ok bool) {
	return broker.Classify(err)
}

// LetterPlace implements broker.Consumed.
func (Broker) LetterPlace() string { return "subject" }

// ListLetters implements broker.Consumed.
func (b Broker) ListLetters(ctx context.Context, subject string, visit func(broker.Letter) error) (deleted int64, err error) {
	l, err := b.openLetters(ctx, subject)
	if err != nil {
		return 0, err
	}
	defer l.Close()

	marks := map[string]replayMark{} // by group
	return l.deletedAfter(replayMark{}), l.each(ctx, func(m *Message) (err error) {
		group := m.Header.Get(broker.LetterGroup)
		if _, isKnown := marks[group]; !isKnown {
			if _, marks[group], err = l.lastMark(ctx, group); err != nil {
				return err
			}
		}
		if marks[group].covers(m) {
			return nil
		}
		return visit(describeLetter(m))
	})
}

// ReplayLetters implements broker.Consumed. It copies the letters to a stream of the group, and then adds a replayMark to that stream.
func (b Broker) ReplayLetters(ctx context.Context, subject, group string, expired func(broker.Letter)) (broker.Replayed, error) {
	prefix := replaysOf(group)
	result := broker.Replayed{Topic: prefix + ".replay"}
	l, err := b.openLetters(ctx, subject)
	if err != nil {
		return result, err
	}
	defer l.Close()
	target, done, err := l.lastMark(ctx, group)
	if err != nil {
		return result, err
	}
	result.Deleted = l.deletedAfter(done)
	type entry struct{ replays, sequence uint64 }
	var open []entry
	var last replayMark
	err = l.each(ctx, func(m *Message) error {
		switch {
		case m.Header.Get(broker.LetterGroup) != group:
		case done.covers(m):
			result.Earlier++
		default:
			replays, _ := strconv.ParseUint(m.Header.Get(broker.LetterReplays), 10, 64)
			open, last = append(open, entry{replays, m.Sequence}), replayMark{m.Sequence, m.Time}
		}
		return nil
	})
	if err == nil && len(open)+result.Earlier == 0 {
		err = broker.NoLetters(b.LetterPlace(), subject, group)
	}
	if err == nil && len(open) > 0 && target == nil {
		_, err = l.Create(ctx, jetstream.StreamConfig{
			Name: "walferry_group_" + escapeGroup(group), Description: "Dead letters that walferry has replayed to a group", Subjects: []string{prefix + ".>"},
			MaxAge: l.stream.Config.MaxAge, MaxBytes: l.stream.Config.MaxBytes,
		})
	}
	if err != nil || len(open) == 0 {
		return result, err
	}
	// The original sequences do not give the order, because they begin again in a new stream.
	slices.SortStableFunc(open, func(a, b entry) int { return cmp.Compare(b.replays, a.replays) })
	for _, e := range open {
		if err := l.send(ctx, e.sequence, &result, expired); err != nil {
			return result, err
		}
	}
	mark, _ := json.Marshal(last) // cannot fail
	if _, err := l.Put(ctx, l.markSubject(group), nil, mark); err != nil {
		return result, fmt.Errorf("all dead letters are sent, but the next replay will repeat them: %w", err)
	}
	return result, nil
}

func (b Broker) openLetters(ctx context.Context, subject string) (*letters, error) {
	if subject == "" || !isSubject(subject) || strings.ContainsAny(subject, "*> \t\r\n") {
		return nil, hint.Errorf(broker.NameThePlace, "%q is not a subject without wildcards", subject)
	}
	c, err := b.Connect(ctx)
	if err != nil {
		return nil, err
	}
	l := &letters{Conn: c, subject: subject}
	if l.stream, err = l.streamOf(ctx, subject); err == nil && l.stream == nil {
		err = hint.Errorf(broker.NameThePlace, "no stream takes subject %q", subject)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return l, nil
}

// Open implements broker.Broker.
func (b Broker) Open(ctx context.Context, cfg broker.Config) (sink.Sink, error) {
	c, err := b.Connect(ctx)
	if err != nil {
		return nil, err
	}
	l := &link{
		Conn: c, refusals: b.Refusals, losses: newLossWatch(cfg), prefix: cfg.Route.TopicPrefix, cloudEvents: b.CloudEvents, ids: window.NewIDs(b.Database, cfg),
		msg: nats.Msg{Header: nats.Header{}}, inbox: c.nc.NewInbox() + ".", waiting: map[uint64]*message{}, doubts: make(chan doubt, maxSent), using: cfg.Using,
	}
	l.targets = targets{conn: c, losses: l.losses, log: b.Log, directory: b.directory(c, l.prefix), looked: map[string]time.Time{}}
	if l.prefix != "" {
		err = b.providePrefixed(ctx, c, l.prefix)
	}
	if err == nil {
		err = l.targets.review(ctx, l.losses.names())
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	limits := window.Limits{Pending: min(b.MaxRecords, maxPending), Sent: maxSent, Answer: 2 * (lastTry + patience), MinBatch: minBatch, RoundTrip: c.roundTrip}
	l.batches = b.AtomicBatches
	if !l.batches && cfg.Busy != nil {
		cfg.Busy = advisingBatches(cfg.Busy)
	}
	l.out = window.New(cfg, limits, l)
	if _, err := c.nc.Subscribe(l.inbox+"*", l.answered); err != nil {
		l.out.Close()
		return nil, explain(err)
	}
	l.goroutines.Go(l.expire)
	l.goroutines.Go(l.watch)
	for range verifiers {
		l.goroutines.Go(l.settleDoubts)
	}
	return watchedSink{l.out, l.losses, l.alive}, nil
}

// Acknowledged implements broker.Readable.
func (Broker) Acknowledged(name string, end []byte) []broker.Identity {
	if stream, saved, ok := parseEnd(name, end); ok {
		return []broker.Identity{identity(stream, saved.Created)}
	}
	return nil
}

// NewReader implements broker.Readable.
func (b Broker) NewReader(ctx context.Context, _ broker.Patience) (broker.Reader, error) {
	c, err := b.Connect(ctx)
	if err != nil {
		return nil, err
	}
	r := &reader{
		Conn: c, cloudEvents: b.CloudEvents, directory: b.directory(c, ""), grouped: b.Topics, ended: map[string]string{}, starts: map[string]knownStart{},
	}
	r.mappings = mappings{broker: b, directory: r.directory, traced: map[string]bool{}, streams: map[string]string{}}
	return r, nil
}
