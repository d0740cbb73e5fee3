package sequences

import (
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// jetStream has one stream for the events of a world, and keeps walferry's state.
type jetStream struct {
	w      *world
	url    string
	client jetstream.JetStream
	stream jetstream.Stream
	last   uint64 // the sequence of the last message read
}

// natsBrokers is like kafkaBrokers.
func natsBrokers(t *testing.T) func(*world) broker {
	start := whenNeeded(t, func() (*servers.NATSCluster, error) { return servers.NATS(t.Context(), servers.NATSOptions{}) })
	return func(w *world) broker {
		server, err := start()
		w.story.check(err)
		conn, err := nats.Connect(server.URL(), nats.Timeout(stallLimit))
		w.story.check(err)
		w.cleanups = append(w.cleanups, conn.Close)
		js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(stallLimit))
		w.story.check(err)
		j := &jetStream{w: w, url: server.URL(), client: js}
		j.createStream()
		w.cleanups = append(w.cleanups, func() {
			for _, name := range []string{w.name, w.name + "_dead_letters", "KV_" + w.name} {
				_ = js.DeleteStream(w.ctx, name) // walferry may not have created it
			}
		})
		return j
	}
}

func (j *jetStream) createStream() {
	config := jetstream.StreamConfig{Name: j.w.name, Subjects: []string{j.w.name + ".events.>"}, Discard: jetstream.DiscardNew, AllowAtomicPublish: true}
	stream, err := j.client.CreateStream(j.w.ctx, config)
	j.w.story.check(err)
	j.stream, j.last = stream, 0
}

func (j *jetStream) recreate() []string {
	j.w.story.check(j.client.DeleteStream(j.w.ctx, j.w.name))
	j.createStream()
	return []string{"a", "b", ignorable}
}

func (*jetStream) busyRows() int  { return 30 }
func (*jetStream) shared() bool   { return true }
func (*jetStream) readable() bool { return true }

func (*jetStream) supports(o option) bool {
	return o != exactlyOnce && o != compacted && o != twoPartitions
}

func (j *jetStream) configure(config object) {
	config["sink"].(object)["nats"] = object{
		"url": j.url, "stream": object{"name": j.w.name}, "checkpoint_bucket": j.w.name, "dead_letter_stream": j.w.name + "_dead_letters",
		"atomic_batches": true,
	}
}

func (j *jetStream) read() (messages []message) {
	info, err := j.stream.Info(j.w.ctx)
	j.w.story.check(err)
	for ; j.last < info.State.LastSeq; j.last++ {
		stored, err := j.stream.GetMsg(j.w.ctx, j.last+1)
		j.w.story.check(err)
		headers := map[string]string{}
		for name := range stored.Header {
			headers[name] = stored.Header.Get(name)
		}
		if headers["Nats-Batch-Commit"] != "" {
			j.w.story.tally["atomic batches"]++
		}
		messages = append(messages, keyedByHeader(stored.Subject, headers, stored.Data))
	}
	return messages
}
