package natsbroker

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
)

const (
	connectTimeout = 5 * time.Second // for each server
	// A server that has not answered for about silence is given up.
	pingEvery, silence = 5 * time.Second, 15 * time.Second
)

var errClosed = errors.New("the connection to NATS was closed")

// Conn is one connection. It never reconnects: after a break a new session reads the secrets again, and finds out what the server has lost.
// It is safe for concurrent use.
type Conn struct {
	nc       *nats.Conn
	socket   *socket
	alive    context.Context // its cause says why the connection is of no more use
	end      context.CancelCauseFunc
	replicas int
	domain   string // of JetStream; "" for that of the connected server

	roundTrip time.Duration // to the connected server
}

// asksForTLS reports whether the scheme of a URL does. That applies to all servers of the list.
func asksForTLS(url string) bool {
	scheme, _, _ := strings.Cut(strings.ToLower(url), "://")
	return scheme == "tls" || scheme == "wss"
}

func logIn(o *nats.Options, login config.NATSLogin) {
	o.User, o.Password, o.Token = login.Username, login.Password.Reveal(), login.Token.Reveal()
	if login.Key == nil {
		return
	}
	o.SignatureCB = login.Key.Sign
	if login.JWT != "" {
		o.UserJWT = func() (string, error) { return login.JWT.Reveal(), nil }
	} else {
		o.Nkey, _ = login.Key.PublicKey() // every seed has one
	}
}

func (c *Conn) broken(err error) {
	c.end(explain(fmt.Errorf("the connection to NATS: %w", broker.Disconnected(err))))
}

// Close ends the connection without waiting. Requests in progress fail.
func (c *Conn) Close() {
	c.end(explain(errClosed))
	c.socket.close() // first, because the client flushes, and holds its lock while a write blocks
	c.nc.Close()
}

// MaxPayload returns how many bytes the headers and the body of a message may have together.
func (c *Conn) MaxPayload() int { return int(c.nc.MaxPayload()) }

// Version returns the version of the server.
func (c *Conn) Version() string { return c.nc.ConnectedServerVersion() }

// JetStreamVersion is Version for the servers that keep the streams. Those of another domain tell only the level of their API, so the result
// is then 2.10 for all before 2.11, and 2.11 for all others.
func (c *Conn) JetStreamVersion(ctx context.Context) (string, error) {
	if c.domain == "" {
		return c.Version(), nil
	}
	info, err := c.accountInfo(ctx)
	if err != nil || info.API.Level == 0 {
		return "2.10", err
	}
	return "2.11", nil
}

// socket is the client's dialer. It keeps the last connection, to close it under the client.
type socket struct {
	ctx     context.Context // of Connect
	dial    func(ctx context.Context, network, addr string) (net.Conn, error)
	failure error // the client hides a refused connection

	mu   sync.Mutex
	conn net.Conn
}

// Dial implements nats.CustomDialer.
func (s *socket) Dial(network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, connectTimeout)
	defer cancel()
	dial := s.dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	conn, err := dial(ctx, network, addr)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn, s.failure = conn, err
	return conn, err
}

func (s *socket) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil {
		_ = s.conn.Close() // the client closes it once more
	}
}

const (
	// firstTry is how long the first answer to a request may take. While a leader moves, a request gets none.
	firstTry = 2 * time.Second
	// patience limits all tries of a request together. An election takes up to 9 s.
	patience   = 30 * time.Second
	retryPause = 100 * time.Millisecond
)

// persist calls try until its result is final.
func (c *Conn) persist(ctx context.Context, try func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	defer context.AfterFunc(c.alive, cancel)()
	for wait := firstTry; ; {
		once, cancel := context.WithTimeout(limited, wait)
		err := try(once)
		cancel()
		if err == nil {
			return nil
		}
		if errors.Is(err, context.DeadlineExceeded) {
			wait += firstTry
		}
		if passes(err) {
			select {
			case <-limited.Done():
			case <-time.After(retryPause):
			}
		}
		switch cause := cmp.Or(context.Cause(ctx), context.Cause(c.alive)); {
		case cause != nil:
			return cause
		case !passes(err):
			return explain(err)
		case limited.Err() != nil:
			return explain(fmt.Errorf("%w for %v: %w", errUnanswered, patience, err))
		}
	}
}

// address returns the subject by which a message reaches the domain. Leaf nodes pass on neither the plain API nor the subjects of buckets.
func (c *Conn) address(subject string) string {
	rest, isAPI := strings.CutPrefix(subject, jetstream.DefaultAPIPrefix)
	if c.domain != "" && (isAPI || strings.HasPrefix(subject, "$KV.")) {
		return "$JS." + c.domain + ".API." + rest
	}
	return subject
}

// exchange sends m once, and decodes JetStream's answer.
func (c *Conn) exchange(ctx context.Context, m *nats.Msg, answer any) error {
	reply, err := c.nc.RequestMsgWithContext(ctx, &nats.Msg{Subject: c.address(m.Subject), Header: m.Header, Data: m.Data})
	if err != nil {
		return err
	}
	var refusal struct{ Error *jetstream.APIError }
	if err := cmp.Or(json.Unmarshal(reply.Data, &refusal), json.Unmarshal(reply.Data, answer)); err != nil {
		return Fatalf("find the subscriber that replies to it", "the answer on subject %s is not JetStream's", m.Subject)
	}
	if refusal.Error != nil {
		return refusal.Error
	}
	return nil
}

func apiMessage(method string, request any) *nats.Msg {
	m := &nats.Msg{Subject: jetstream.DefaultAPIPrefix + method}
	if request != nil {
		m.Data, _ = json.Marshal(request) // cannot fail for the types of this package
	}
	return m
}

// call calls a method of JetStream's API, which must be idempotent.
func (c *Conn) call(ctx context.Context, method string, request, answer any) error {
	return c.persist(ctx, func(ctx context.Context) error { return c.exchange(ctx, apiMessage(method, request), answer) })
}

// Info returns what the leader of a stream knows of it, or nil if there is no such stream.
func (c *Conn) Info(ctx context.Context, stream string) (info *jetstream.StreamInfo, err error) {
	err = c.persist(ctx, func(ctx context.Context) error {
		info = new(jetstream.StreamInfo)
		err := c.exchange(ctx, apiMessage("STREAM.INFO."+stream, nil), info)
		if err == nil && info.Config.Replicas > 1 && (info.Cluster == nil || info.Cluster.Leader == "") {
			return errNoLeader
		}
		return err
	})
	switch {
	case Code(err) == jetstream.JSErrCodeStreamNotFound:
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("look up stream %s: %w", stream, err)
	}
	return info, nil
}

// streams returns the streams that take any of the subjects of a filter.
func (c *Conn) streams(ctx context.Context, filter string) (all []*jetstream.StreamInfo, err error) {
	var names struct{ Streams []string }
	if err := c.call(ctx, "STREAM.NAMES", map[string]string{"subject": filter}, &names); err != nil {
		return nil, fmt.Errorf("look up the stream of subject %s: %w", filter, err)
	}
	for _, name := range names.Streams {
		info, err := c.Info(ctx, name)
		if err != nil {
			return nil, err
		}
		if info != nil {
			all = append(all, info)
		}
	}
	return all, nil
}

// Message is a message as a stream has it.
type Message struct {
	Subject  string
	Sequence uint64
	Header   nats.Header
	Data     []byte
	Time     time.Time // when it was stored
}

// query selects one message of a stream.
type query struct {
	Sequence uint64 `json:"seq,omitempty"`
	Last     string `json:"last_by_subj,omitempty"`
	Next     string `json:"next_by_subj,omitempty"` // the first from Sequence on
}

// get returns nil if there is no such message.
func (c *Conn) get(ctx context.Context, stream string, q query) (m *Message, err error) {
	var answer struct {
		Message struct {
			Subject    string
			Seq        uint64
			Hdrs, Data []byte
			Time       time.Time
		}
	}
	switch err := c.call(ctx, "STREAM.MSG.GET."+stream, q, &answer); {
	case Code(err) == jetstream.JSErrCodeMessageNotFound:
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read stream %s: %w", stream, err)
	}
	found := answer.Message
	m = &Message{Subject: found.Subject, Sequence: found.Seq, Data: found.Data, Time: found.Time}
	m.Header, _ = nats.DecodeHeadersMsg(found.Hdrs) // another publisher's may be missing or malformed
	return m, nil
}

// Get returns a message of a stream, or nil.
func (c *Conn) Get(ctx context.Context, stream string, sequence uint64) (*Message, error) {
	return c.get(ctx, stream, query{Sequence: sequence})
}

// Last returns the last message of a stream that matches a filter, or nil.
func (c *Conn) Last(ctx context.Context, stream, filter string) (*Message, error) {
	return c.get(ctx, stream, query{Last: filter})
}

// Put stores a message, and returns its sequence. It may be stored twice, but never after Put has returned nil.
func (c *Conn) Put(ctx context.Context, subject string, header nats.Header, data []byte) (uint64, error) {
	m := nats.NewMsg(subject)
	maps.Copy(m.Header, header)
	for m.Data = data; ; {
		var ack jetstream.PubAck
		m.Header.Set(jetstream.MsgIDHeader, rand.Text())
		err := c.persist(ctx, func(ctx context.Context) error { return c.exchange(ctx, m, &ack) })
		switch {
		case err != nil:
			return 0, err
		case ack.Sequence == 0:
			return 0, Fatalf("find the subscriber that replies to it", "the answer on subject %s is not JetStream's", subject)
		case !ack.Duplicate: // a remembered id proves nothing
			return ack.Sequence, nil
		}
	}
}

// Create creates a stream on disk that never deletes a message to make room for another. It gets less than cfg.MaxBytes if the account or the
// servers lack the room. If the stream exists by now, it is left as it is.
func (c *Conn) Create(ctx context.Context, cfg jetstream.StreamConfig) (*jetstream.StreamInfo, error) {
	return c.create(ctx, cfg, sizing{})
}

// create is Create with another way to choose the size.
func (c *Conn) create(ctx context.Context, cfg jetstream.StreamConfig, how sizing) (*jetstream.StreamInfo, error) {
	limits, err := c.accountInfo(ctx)
	if err != nil {
		return nil, err
	}
	cfg.Storage, cfg.Discard, cfg.Replicas = jetstream.FileStorage, jetstream.DiscardNew, c.newReplicas(limits)
	info, err := c.createWithin(ctx, limits, cfg, how)
	if Code(err) == codeNoCluster && c.replicas == 0 {
		cfg.Replicas = 1
		info, err = c.createWithin(ctx, limits, cfg, how)
	}
	if err == nil {
		return info, nil
	}
	if !passes(err) {
		found, _ := c.Info(ctx, cfg.Name) // another process may have been faster; otherwise the first error says more
		if found != nil {
			return found, nil
		}
	}
	return nil, fmt.Errorf("create stream %s: %w", cfg.Name, err)
}

func (c *Conn) createWithin(ctx context.Context, limits *jetstream.AccountInfo, cfg jetstream.StreamConfig, how sizing) (*jetstream.StreamInfo, error) {
	a, err := accountFor(limits, cfg.Replicas)
	if err != nil {
		return nil, err
	}
	if cfg.MaxBytes, err = a.fit(cfg.MaxBytes, how); err != nil {
		return nil, err
	}
	if how.exact {
		return c.createAsIs(ctx, cfg)
	}
	if how.parts > 0 {
		room, isKnown, err := c.measureRoom(ctx, cfg)
		if err != nil {
			return nil, err
		}
		if isKnown {
			cfg.MaxBytes = min(cfg.MaxBytes, a.partOf(room, how.parts))
		}
		if a.Limits.MaxStore < 0 {
			cfg.MaxBytes = min(cfg.MaxBytes, modestSize)
		}
	}
	for {
		info, err := c.createAsIs(ctx, cfg)
		if !lacksRoom(err) || cfg.MaxBytes <= leastSize {
			return info, err
		}
		// The servers' own limit is often a power of two, which halving would use up entirely.
		cfg.MaxBytes = inMiB(min(cfg.MaxBytes/3, modestSize))
	}
}

// measureRoom returns about the largest size that a new stream could have, up to mostRoom. It reserves nothing.
//
// A client cannot read the limits of the servers. But a single server checks the size of a new stream before its other
// settings, so its refusals of an invalid stream tell which sizes fit. A cluster checks in the other order. Only a
// reservation would show its room, and a cluster that has granted too much cannot make a stream smaller again.
func (c *Conn) measureRoom(ctx context.Context, cfg jetstream.StreamConfig) (room int64, isKnown bool, _ error) {
	cfg.Duplicates = -time.Second
	cfg.MaxBytes = math.MaxInt64 / 2
	if _, err := c.createAsIs(ctx, cfg); !lacksRoom(err) {
		if Code(err) == 0 || passes(err) {
			return 0, false, err
		}
		return 0, false, nil
	}
	for tooLarge := int64(mostRoom); tooLarge-room > leastSize+room/64; {
		cfg.MaxBytes = (room + tooLarge) / 2
		switch _, err := c.createAsIs(ctx, cfg); {
		case lacksRoom(err):
			tooLarge = cfg.MaxBytes
		case Code(err) == codeInvalidStream:
			room = cfg.MaxBytes
		default:
			return 0, false, err
		}
	}
	return room, true, nil
}

func (c *Conn) createAsIs(ctx context.Context, cfg jetstream.StreamConfig) (*jetstream.StreamInfo, error) {
	info := new(jetstream.StreamInfo)
	if err := c.call(ctx, "STREAM.CREATE."+cfg.Name, cfg, info); err != nil {
		return nil, err
	}
	return info, nil
}

func lacksRoom(err error) bool {
	return Code(err) == codeNoStorage || Code(err) == codeNoPeers && strings.Contains(err.Error(), "insufficient storage")
}

// Delete deletes a message of a stream, unless it is gone. The server does not overwrite it, because it would write a block of 8 MB anew for that.
func (c *Conn) Delete(ctx context.Context, stream string, sequence uint64) error {
	err := c.call(ctx, "STREAM.MSG.DELETE."+stream, map[string]any{"seq": sequence, "no_erase": true}, new(struct{}))
	if err == nil {
		return nil
	}
	if m, getErr := c.Get(ctx, stream, sequence); m == nil && getErr == nil {
		return nil
	}
	return fmt.Errorf("delete message %d of stream %s: %w", sequence, stream, err)
}

// ownKey marks, in its metadata, a stream for events that walferry has created. It changes no other.
const ownKey = "walferry"

// wantedStream is a stream for events that may have to be created.
type wantedStream struct {
	config.NATSStream
	sizing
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
	if seconds := info.Config.MaxAge.Seconds(); want.parts > 0 && seconds > 0 {
		rate := humanize.Bytes(uint64(float64(info.Config.MaxBytes) / seconds))
		did(fmt.Sprintf("that holds %s of messages a second. For more, raise its max_bytes with `nats stream edit %s`", rate, want.Name))
	}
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

func (c *Conn) accountInfo(ctx context.Context) (*jetstream.AccountInfo, error) {
	info := new(jetstream.AccountInfo)
	if err := c.call(ctx, "INFO", nil, info); err != nil {
		return nil, fmt.Errorf("look up the account: %w", err)
	}
	return info, nil
}

// newReplicas returns the number of replicas for a new stream. The servers of another domain do not say whether they are a cluster, until they
// refuse a stream.
func (c *Conn) newReplicas(info *jetstream.AccountInfo) int {
	_, hasTier := info.Tiers["R3"]
	switch {
	case c.replicas > 0:
		return c.replicas
	case len(info.Tiers) > 0 && !hasTier, c.nc.ConnectedClusterName() == "" && info.Domain == c.nc.ConnectedDomain():
		return 1
	}
	return 3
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

// wanted returns the filters of a stream's consumers.
func (c *Conn) wanted(ctx context.Context, stream string) (filters []string, err error) {
	for offset := 0; ; {
		var page struct {
			Total     int
			Consumers []jetstream.ConsumerInfo
		}
		if err := c.call(ctx, "CONSUMER.LIST."+stream, map[string]int{"offset": offset}, &page); err != nil {
			return nil, fmt.Errorf("list the consumers of stream %s: %w", stream, err)
		}
		for _, consumer := range page.Consumers {
			if cfg := &consumer.Config; len(cfg.FilterSubjects) > 0 {
				filters = append(filters, cfg.FilterSubjects...)
			} else {
				filters = append(filters, cmp.Or(cfg.FilterSubject, ">"))
			}
		}
		if offset += len(page.Consumers); offset >= page.Total || len(page.Consumers) == 0 {
			return filters, nil
		}
	}
}

// Scan visits messages in their order. visit may take long.
//
// A consumer is fast, but it may expire, or read a replica that lags. So wherever it stops, the leader says what comes next. A stream that deletes
// what was consumed gets no consumer.
func (c *Conn) Scan(ctx context.Context, stream *jetstream.StreamInfo, span Span, visit func(*Message) error) error {
	s := &scan{Conn: c, Span: span, stream: stream.Config.Name, visit: visit}
	s.From = max(s.From, 1)
	for n := 0; !s.done(); n++ {
		if stream.Config.Retention == jetstream.LimitsPolicy && n%fewMessages == fewMessages-1 {
			if err := s.consume(ctx); err != nil || s.done() {
				return err
			}
		}
		m, err := c.get(ctx, s.stream, query{Sequence: s.From, Next: s.Filter})
		if err != nil || m == nil {
			return err
		}
		if err := s.take(m); err != nil {
			return err
		}
	}
	return nil
}
