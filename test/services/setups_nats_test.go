package services

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/natsjs"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/natsclient"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const natsGuide = "docs/guides/nats.md"

var jetStreamSetups = map[string]func(*trial){
	"sync_interval always, and small fetches": func(r *trial) {
		r.onJetStream(servers.NATSOptions{JetStream: "sync_interval: always, limits {max_request_batch: 5}"})
		r.init()
		r.delivers()
	},
	"max_bytes_required": withinLimits(servers.NATSOptions{Config: account("max_bytes_required: true, disk_max_stream_bytes: 100MB")},
		"at most 100MiB"),
	"small streams":        withinLimits(servers.NATSOptions{Config: account("max_bytes_required: true, disk_max_stream_bytes: 10MB")}, "at most 10MiB"),
	"limit of the account": withinLimits(servers.NATSOptions{Config: account("max_file: 5GB")}, "of 5.0 GiB are reserved"),
	"limit of the server":  withinLimits(servers.NATSOptions{JetStream: "max_file_store: 1GB"}, "MiB\n"),
	"cluster with limits":  withinLimits(servers.NATSOptions{Nodes: 3, Config: account("max_bytes_required: true, max_file: 2GB")}, "replicas: 3"),
	"permissions":          withTheDocumentedPermissions,
	"domain":               throughALeafNode,
	"parallel consumers":   inParts,
	"delete markers":       withDeleteMarkers,
	"limits for consumers": func(r *trial) {
		j := r.onJetStream(servers.NATSOptions{})
		j.create(jetstream.StreamConfig{
			Name: "events", Subjects: []string{"outbox.event.>"}, Discard: jetstream.DiscardNew,
			ConsumerLimits: jetstream.StreamConsumerLimits{InactiveThreshold: 20 * time.Second},
		})
		r.init()
		r.delivers()
	},
	"mappings": func(r *trial) {
		j := r.onJetStream(servers.NATSOptions{Config: `mappings {"outbox.event.*": "shop.{{wildcard(1)}}"}`})
		j.create(jetstream.StreamConfig{Name: "shop", Subjects: []string{"shop.>"}, Discard: jetstream.DiscardNew})
		r.init("maps subject")
		unmapped := r.run(r.join(subscribe.Config{Group: "unmapped", Topics: []string{"outbox.event.>"}, Log: new(logbook).logger()}, r.note))
		eventually(r.t, "the remedy", func() bool { return strings.Contains(fmt.Sprint(unmapped.Ready()), "name the mapped subject") })
		r.groups[0].Topics = []string{"shop.>"}
		r.delivers()
	},
	"sources that are divided into parts": func(r *trial) {
		j := r.onJetStream(servers.NATSOptions{})
		r.init()
		parts := []jetstream.SubjectTransformConfig{{Source: "outbox.event.>", Destination: "part.{{partition(2)}}.>"}}
		j.create(jetstream.StreamConfig{Name: "parts", Sources: []*jetstream.StreamSource{{Name: "walferry", SubjectTransforms: parts}}})
		r.groups[0].Topics = []string{"part.0.>", "part.1.>"}
		r.delivers()
	},
	"sources in another domain": fromACopy,
	"interest retention": func(r *trial) {
		j := r.onJetStream(servers.NATSOptions{})
		cfg := jetstream.StreamConfig{Name: "events", Subjects: []string{"outbox.event.>"}, Discard: jetstream.DiscardNew, Retention: jetstream.InterestPolicy}
		_, err := j.create(cfg).CreateConsumer(r.t.Context(), jetstream.ConsumerConfig{Durable: "all"})
		must(r.t, err)
		r.init()
		r.refuses("outbox.event.>", "needs limits retention", "nats stream edit events --retention limits")
		cfg.Retention = jetstream.LimitsPolicy
		_, err = j.js.UpdateStream(r.t.Context(), cfg)
		must(r.t, err)
		r.delivers()
	},
	"work queue": func(r *trial) {
		j := r.onJetStream(servers.NATSOptions{})
		j.create(jetstream.StreamConfig{Name: "events", Subjects: []string{"outbox.event.>"}, Discard: jetstream.DiscardNew, Retention: jetstream.WorkQueuePolicy})
		r.init()
		r.refuses("outbox.event.>", "needs limits retention", "use a durable consumer")
	},
}

// account returns the configuration of a server whose clients are in an account with these limits.
func account(limits string) string {
	return "accounts {A {jetstream {" + limits + "}, users: [{user: a, password: a}]}}\nno_auth_user: a\n"
}

// startNATS returns a server and a client of it.
func (r *trial) startNATS(opts servers.NATSOptions) *jetStream {
	r.t.Helper()
	cluster, err := servers.NATS(r.t.Context(), opts)
	must(r.t, err)
	r.t.Cleanup(func() { cluster.Close() })
	return r.login(cluster, "")
}

// login returns another client. An empty domain is that of the server.
func (r *trial) login(cluster *servers.NATSCluster, domain string, opts ...nats.Option) *jetStream {
	r.t.Helper()
	js := natsclient.Connect(r.t, cluster.URL(), append(opts, nats.MaxReconnects(-1))...)
	if domain != "" {
		inDomain, err := jetstream.NewWithDomain(js.Conn(), domain, jetstream.WithDefaultTimeout(patience))
		must(r.t, err)
		js = inDomain
	}
	return &jetStream{t: r.t, cluster: cluster, js: js}
}

// onJetStream starts a server, and creates the stream for dead letters as the manual does, within the limit for one stream.
func (r *trial) onJetStream(opts servers.NATSOptions) *jetStream {
	r.t.Helper()
	j := r.startNATS(opts)
	command := regexp.MustCompile(`nats stream add (\S+) --subjects (\S+) --discard new --max-bytes (\d+)MB --defaults`).
		FindStringSubmatch(manual(r.t, "docs/guides/go.md", "### Choose the broker"))
	if command == nil {
		r.t.Fatal("the manual has no command that creates the stream for dead letters")
	}
	size, err := strconv.ParseInt(command[3], 10, 64)
	must(r.t, err)
	size <<= 20
	info, err := j.js.AccountInfo(r.t.Context())
	must(r.t, err)
	if most := info.Limits.StoreMaxStreamBytes; most > 0 {
		size = min(size, most)
	}
	j.create(jetstream.StreamConfig{Name: command[1], Subjects: []string{command[2]}, Discard: jetstream.DiscardNew, MaxBytes: size})
	r.sink = "sink: {nats: {url: '" + j.cluster.URL() + "'}}"
	r.groups = []subscribe.Config{{Group: "billing", Topics: []string{"outbox.event.order"}, DeadLetters: command[2]}}
	r.join = j.consumer
	return j
}

// usesEveryStream runs the commands that create, write and read the other kinds of streams.
func (r *trial) usesEveryStream() {
	r.t.Helper()
	bridge := r.site.Run()
	r.site.Do(0, "reconcile")
	r.site.Do(0, "replay --from-table", fmt.Sprint(r.sent, " to replay."))
	r.site.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('a..b', 'k', 'placed', '0')")
	r.site.CaughtUp()
	r.site.Do(0, "dlq list", "no NATS subject")
	bridge.Stop()
}

func withinLimits(opts servers.NATSOptions, said string) func(*trial) {
	return func(r *trial) {
		r.onJetStream(opts)
		r.init()
		r.delivers()
		r.usesEveryStream()
		says(r.t, errors.New(r.site.Said()), said)
	}
}

// users returns the configuration of the users walferry and billing, with their documented permissions, and of a default user with all.
func (r *trial) users(edits ...string) string {
	block := regexp.MustCompile(`(?s)permissions: \{.*?\}`)
	ofBridge := block.FindString(manual(r.t, natsGuide, "## Permissions"))
	ofBridge = strings.Replace(ofBridge, "publish: [", `publish: ["__walferry.groups.>"`, 1) // for `dlq replay`
	ofConsumer := block.FindString(manual(r.t, "consume/natsjs/natsjs.go", "# Permissions"))
	return strings.NewReplacer(edits...).Replace(fmt.Sprintf(`no_auth_user: admin
authorization {users: [{user: admin, password: p}, {user: walferry, password: p, %s}, {user: billing, password: p, %s}]}`, ofBridge, ofConsumer))
}

func withTheDocumentedPermissions(r *trial) {
	admin := r.onJetStream(servers.NATSOptions{Config: r.users()})
	billing := r.login(admin.cluster, "", nats.UserInfo("billing", "p"))
	r.sink = "sink: {nats: {url: '" + admin.cluster.URL() + "', username: walferry, password: p}}"
	r.join = billing.consumer
	r.init()
	r.delivers()
	admin.publish("outbox.event.user", "1", "not for this group")
	eventually(r.t, "the other subject is passed", func() bool {
		all := r.instances[0].Status()
		return len(all) == 2 && all[1].Frontier == int64(r.sent+2)
	})
	must(r.t, billing.js.Conn().LastError())
}

// leafOf starts a leaf node that has a JetStream of its own, and waits until it reaches the hub.
func (r *trial) leafOf(hub *jetStream, config string) *jetStream {
	r.t.Helper()
	listener := regexp.MustCompile(`Listening for leafnode \w+ on (\S+)`).FindStringSubmatch(hub.cluster.Nodes[0].Log())
	if listener == nil {
		r.t.Fatalf("the hub does not listen:\n%s", hub.cluster.Nodes[0].Log())
	}
	config = fmt.Sprintf("server_name: leaf\nleafnodes {remotes: [{url: \"nats://%s\"}]}\n%s", listener[1], config)
	leaf := r.startNATS(servers.NATSOptions{JetStream: "domain: leaf", Config: config})
	remote := r.login(leaf.cluster, "hub")
	site.Await(r.t, "the leaf's connection", func() error {
		_, err := remote.js.AccountInfo(r.t.Context())
		return err
	})
	return leaf
}

var hubOptions = servers.NATSOptions{JetStream: "domain: hub", Config: `leafnodes {host: "127.0.0.1", port: -1}`}

// The leaf node gives only the documented permissions, so a request without the domain would fail.
func throughALeafNode(r *trial) {
	leaf := r.leafOf(r.onJetStream(hubOptions), r.users("$JS.API.", "$JS.hub.API.", "$KV.", "$JS.hub.API.$KV.", "_INBOX.", "replies."))
	keys := "url: '" + leaf.cluster.URL() + "', username: walferry, password: p, domain: hub"
	r.sink = "sink: {nats: {" + keys + "}}"
	r.configure()
	r.site.Do(1, "init", "set sink.nats.inbox_prefix")
	r.sink = "sink: {nats: {" + keys + ", inbox_prefix: replies.walferry}}"
	r.join = r.login(leaf.cluster, "hub", nats.UserInfo("billing", "p"), nats.CustomInboxPrefix("replies.billing")).consumer
	r.init()
	r.delivers()
	r.usesEveryStream()
}

// In the consumer's domain, no stream takes the subjects. Two copy them, and one of these has a filter that excludes the topic.
func fromACopy(r *trial) {
	leaf := r.leafOf(r.onJetStream(hubOptions), "")
	r.init()
	hub := &jetstream.ExternalStream{APIPrefix: "$JS.hub.API"}
	leaf.create(jetstream.StreamConfig{Name: "all", Sources: []*jetstream.StreamSource{{Name: "walferry", External: hub}}})
	leaf.create(jetstream.StreamConfig{Name: "users", Mirror: &jetstream.StreamSource{Name: "walferry", External: hub, FilterSubject: "outbox.event.user"}})
	i := r.run(leaf.consumer(subscribe.Config{Group: "billing", Topics: []string{"outbox.event.order"}, Log: new(logbook).logger()}, r.note))
	users := r.run(leaf.consumer(subscribe.Config{Group: "crm", Topics: []string{"outbox.event.user"}, Log: new(logbook).logger()}, r.note))
	users.awaitReady(true)
	r.site.Run()
	r.write(100)
	r.await(100)
	i.stop()
	r.once(100)
}

// inParts has the stream of "Parallel consumers", with consume/natsjs and then with the durable consumers that the manual shows.
func inParts(r *trial) {
	const parts = 4
	section := manual(r.t, natsGuide, "### Parallel consumers")
	blocks := regexp.MustCompile("(?s)```json\n(.*?)```").FindAllStringSubmatch(section, 2)
	var settings jetstream.StreamConfig
	must(r.t, json.Unmarshal([]byte(blocks[0][1]), &settings))
	j := r.onJetStream(servers.NATSOptions{})
	stream := j.create(settings)
	r.topic = regexp.MustCompile(`topic: "([^"]+)"`).FindStringSubmatch(section)[1]
	r.init()

	r.refuses("outbox.event.>", "part.0.> to part.3.>")
	r.refuses("outbox.event.order.>", "part.0.> to part.3.>")
	_, err := j.js.KeyValue(r.t.Context(), natsjs.Bucket)
	equal(r.t, "no position is stored", errors.Is(err, jetstream.ErrBucketNotFound), true)
	r.groups[0].Topics = []string{"part.0.>", "part.1.>", "part.2.>", "part.3.>"}
	r.delivers()

	others := newSubscription(r.t, nil)
	var handled [parts]atomic.Int64
	for part := range parts {
		var cfg jetstream.ConsumerConfig
		must(r.t, json.Unmarshal([]byte(strings.ReplaceAll(blocks[1][1], "0", strconv.Itoa(part))), &cfg))
		consumer, err := stream.CreateConsumer(r.t.Context(), cfg)
		must(r.t, err)
		running, err := consumer.Consume(func(m jetstream.Msg) {
			if meta, _ := m.Metadata(); meta.Sequence.Stream%23 == 0 && meta.NumDelivered == 1 {
				_ = m.NakWithDelay(10 * time.Millisecond)
				return
			}
			handled[part].Add(1)
			_ = others.note(context.Background(), event.Normalize(event.Message{Value: m.Data(), Headers: event.Headers(m.Headers())}))
			_ = m.Ack()
		})
		must(r.t, err)
		defer running.Stop()
	}
	others.await(r.sent)
	for part := range parts {
		equal(r.t, fmt.Sprint("part ", part, " has events"), handled[part].Load() > 0, true)
	}
}

// The server adds a marker when the last message of a subject expires. The marker outlives max_age, which is lifted before the events come.
func withDeleteMarkers(r *trial) {
	j := r.onJetStream(servers.NATSOptions{})
	cfg := jetstream.StreamConfig{
		Name: "events", Subjects: []string{"outbox.event.>"}, Discard: jetstream.DiscardNew, SubjectDeleteMarkerTTL: time.Hour, MaxAge: time.Second,
	}
	stream := j.create(cfg)
	j.publish("outbox.event.order", "1", "expires")
	eventually(r.t, "the marker", func() bool {
		last, err := stream.GetLastMsgForSubject(r.t.Context(), "outbox.event.order")
		return err == nil && last.Header.Get("Nats-Marker-Reason") != ""
	})
	cfg.MaxAge = 0
	_, err := j.js.UpdateStream(r.t.Context(), cfg)
	must(r.t, err)
	r.init()
	r.delivers()
}
