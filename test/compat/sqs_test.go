package compat

import (
	"fmt"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/site"
)

// inventedLogin keeps AWS's client from looking for credentials. The rest of the environment of a command is empty.
var inventedLogin = []string{
	"AWS_ACCESS_KEY_ID=" + queues.AccessKey,
	"AWS_SECRET_ACCESS_KEY=" + queues.SecretKey,
	"AWS_REGION=eu-west-1",
	"AWS_EC2_METADATA_DISABLED=true",
	"HTTPS_PROXY=http://127.0.0.1:0", // so that no request can reach AWS
}

// toQueue lets the world publish to a new FIFO queue.
func (w *world) toQueue() *queues.Queue { return w.toQueueWithSuffix(".fifo") }

func (w *world) toStandardQueue() *queues.Queue { return w.toQueueWithSuffix("") }

// toSNS lets the world publish to a FIFO topic on loopback, and returns the queue that subscribes to it.
func (w *world) toSNS() *queues.Queue {
	queue := w.toQueue()
	front := httptest.NewServer(&queues.Proxy{Server: must(site.SharedElasticMQ())(w.T).URL()})
	w.Cleanup(front.Close)
	w.sink = fmt.Sprintf("sns: {arn: %q}", queues.ARNOf(path.Base(queue.URL)))
	w.env = append([]string{"AWS_ENDPOINT_URL=" + front.URL}, inventedLogin...)
	return queue
}

func (w *world) toQueueWithSuffix(suffix string) *queues.Queue {
	server := must(site.SharedElasticMQ())(w.T)
	queue := must(queues.Create(w.Context(), server.URL(), strings.TrimSuffix(w.prefix, ".")+suffix))(w.T)
	w.prefix = "shop."
	w.sink = fmt.Sprintf("sqs: {url: %q}", queue.URL)
	w.env = inventedLogin
	return queue
}

// The slot goes back as after a crash, so today's bridge repeats the event of the release.
func TestSQSDropsWhatAnUpgradeRepeats(t *testing.T) {
	eachReleaseFrom(t, fifth, func(t *testing.T, old *version) {
		w := newWorld(t)
		queue := w.toQueue()
		w.ok(old, "init")
		w.exec("select pg_copy_logical_replication_slot('walferry', 'copy')")
		before := w.dumpTables("walferry_state.checkpoints")
		w.insert("a1")
		w.catchUp(old).exits(0)

		w.dropSlot()
		w.exec("select pg_copy_logical_replication_slot('copy', 'walferry')")
		w.restoreTables(before)
		w.insert("a2")
		contains(t, w.catchUp(today).exits(0).Stderr(), `"events":2,`)
		var got []string
		for _, e := range must(queue.Events(t.Context()))(t) {
			got = append(got, e.Headers["id"])
		}
		if want := []string{"a1", "a2"}; !slices.Equal(got, want) {
			t.Errorf("got the events %q, want %q", got, want)
		}
	})
}
