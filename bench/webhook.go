package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/walferry/walferry/internal/testkit/receiver"
)

// webhookName is a backlog, and walferry as a contestant that posts it to an endpoint.
const (
	webhookName    = "webhook"
	webhookBatches = webhookName + "_batches"
)

const (
	answerAfter = 10 * time.Millisecond
	connections = 32  // walferry's default
	batchEvents = 200 // of both walferry and Debezium
)

// webhooks has a small backlog, because Debezium sends one request at a time.
func webhooks(events int64) experiment {
	return experiment{3, []spec{{name: webhookName, fills: mix("rows", events), onRequest: true, contestants: slices.Sorted(maps.Keys(posters()))}}}
}

func posters() map[string]contestant {
	all := map[string]contestant{
		webhookName + bareClient: {to: webhookName, publishes: true, command: produceCommand},
	}
	for _, to := range []string{webhookName, webhookBatches} {
		all[to] = contestant{to: to, reads: true, publishes: true, command: walferryCommand("")}
		all[to+whileAway] = contestant{to: to, reads: true, publishes: true, command: endlessCommand, finished: awaitAfterOutage}
		all[to+byDebezium] = contestant{to: to, reads: true, publishes: true, peer: true, command: debeziumCommand, finished: awaitRecords}
	}
	return all
}

// endpointOutlet is a receiver in this process. It takes answerAfter for each request, and counts the events of one run at a time.
type endpointOutlet struct {
	url    string
	batch  int
	events atomic.Int64
	frozen sync.RWMutex
}

func startEndpoint(name string) (_ outlet, stop func() error) {
	e := &endpointOutlet{batch: 1}
	if name == webhookBatches {
		e.batch = batchEvents
	}
	server := httptest.NewServer(e)
	e.url = server.URL
	return e, func() error { server.Close(); return nil }
}

func (e *endpointOutlet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	e.frozen.RLock()
	defer e.frozen.RUnlock()
	body, err := io.ReadAll(r.Body)
	if err != nil || wait(r.Context(), answerAfter) != nil {
		w.WriteHeader(http.StatusRequestTimeout)
		return
	}
	e.events.Add(int64(bytes.Count(body, []byte("order_id")))) // each payload has it once
	w.WriteHeader(http.StatusNoContent)
}

func (e *endpointOutlet) create(context.Context, string) error { e.events.Store(0); return nil }

func (e *endpointOutlet) count(context.Context, string) (int64, error) { return e.events.Load(), nil }
func (*endpointOutlet) remove(context.Context, string) error           { return nil }
func (e *endpointOutlet) addr() string                                 { return e.url }
func (*endpointOutlet) PID() int                                       { return os.Getpid() }
func (e *endpointOutlet) Freeze() error                                { e.frozen.Lock(); return nil }

func (e *endpointOutlet) Thaw() error { e.frozen.Unlock(); return nil }

func (e *endpointOutlet) Addr() string { return strings.TrimPrefix(e.url, "http://") }

func (*endpointOutlet) family(context.Context, string, workload) (none family, _ error) {
	return none, errors.New("the workloads are not measured with webhooks")
}

func (e *endpointOutlet) walferryKeys() string {
	return fmt.Sprintf("sink: {webhook: {url: %q, secret: %s, batch: %d}}\n", e.url, receiver.Secret, e.batch)
}

func (e *endpointOutlet) debeziumKeys(string) string {
	keys := "debezium.sink.type=http\ndebezium.sink.http.url=" + e.url + "\n"
	if e.batch > 1 {
		keys += fmt.Sprintf("debezium.sink.http.batch.enabled=true\ndebezium.sink.http.batch.max-size=%d\n", e.batch)
	}
	return keys
}

// produceToEndpoint is produce with net/http: only the payloads, unsigned and in any order.
func produceToEndpoint(url string, payloads [][]byte, events int64) error {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: connections}, Timeout: time.Minute}
	var next atomic.Int64
	var senders sync.WaitGroup
	errs := make([]error, connections)
	for sender := range errs {
		senders.Go(func() {
			for i := next.Add(1); i <= events; i = next.Add(1) {
				answer, err := client.Post(url, "application/json", bytes.NewReader(payloads[i%int64(len(payloads))]))
				if err != nil {
					errs[sender] = err
					return
				}
				_ = answer.Body.Close() // it is empty, and the harness counts what has arrived
			}
		})
	}
	senders.Wait()
	return errors.Join(errs...)
}
