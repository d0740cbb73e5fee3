//go:build speed

package services

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

var release = flag.String("release", "da4b2144", "the commit to compare with")

const speedKeys = 2000

// fill sends n records of 100 bytes.
func fill(c carrier, n int) {
	for i := range n {
		c.send(strconv.Itoa(i%speedKeys), fmt.Sprintf("%0100d", i))
	}
	c.flush()
}

// subscribed returns the records per second of a consumer with the default limits. work may be nil.
func subscribed(b *testing.B, c carrier, group string, n int, work func()) float64 {
	b.Helper()
	m, cfg := newMeter(n), c.address().config(subscribe.Config{})
	cfg.Group = group
	consumer, err := c.consumer(cfg, func(context.Context, event.Message) error {
		m.after(work)
		return nil
	})
	must(b, err)
	ctx, stop := context.WithCancel(b.Context())
	ended := make(chan error, 1)
	go func() { ended <- consumer.Run(ctx) }()
	defer func() { stop(); must(b, <-ended) }()
	return m.rate(b)
}

// after counts a record after its work.
func (m *meter) after(work func()) {
	if work != nil {
		work()
	}
	m.count(1)
}

// bare reads with a new durable consumer of nats.go, and acknowledges each message.
func (j *jetStream) bare(n, pending int, work func()) float64 {
	name := rand.Text()
	consumer, err := j.events.CreateConsumer(j.t.Context(), jetstream.ConsumerConfig{
		Durable: name, FilterSubject: j.address().Topic, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: pending,
	})
	must(j.t, err)
	defer func() { must(j.t, j.events.DeleteConsumer(j.t.Context(), name)) }()
	m := newMeter(n)
	running, err := consumer.Consume(func(message jetstream.Msg) {
		m.after(work)
		if err := message.Ack(); err != nil {
			j.t.Error(err)
		}
	})
	must(j.t, err)
	defer func() { running.Stop(); <-running.Closed() }()
	return m.rate(j.t)
}

func BenchmarkSubscribeOnJetStream(b *testing.B) {
	const n = 200_000
	j := newJetStream(b, 1)
	fill(j, n)
	interleave(b, "2,000 keys, 10 ms, against one message at a time", "work",
		func() float64 { return j.bare(200, 1, tenMilliseconds) },
		func() float64 { return subscribed(b, j, rand.Text(), 20_000, tenMilliseconds) })
	interleave(b, "no work, against the bare client", "bare",
		func() float64 { return j.bare(n, 20_000, nil) },
		func() float64 { return subscribed(b, j, rand.Text(), n, nil) })
}

// versions has a program of testdata, built with the release's modules for services and with today's.
type versions struct {
	b               *testing.B
	released, today string
}

func buildVersions(b *testing.B, program string) versions {
	dir := b.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	v := versions{b, in("released"), in("today")}
	modules := []string{"consume", "inbox", "outbox", "saga"}
	v.run("git", append([]string{"-C", "../..", "archive", "-o", in("modules.tar"), *release}, modules...)...)
	v.run("tar", "-C", dir, "-xf", in("modules.tar"))
	v.run("cp", "go.mod", "go.sum", dir)
	for _, module := range modules {
		v.run("go", "mod", "edit", "-replace", "github.com/walferry/walferry/"+module+"="+in(module), in("go.mod"))
	}
	v.run("go", "build", "-modfile", in("go.mod"), "-o", v.released, "./testdata/"+program)
	v.run("go", "build", "-o", v.today, "./testdata/"+program)
	return v
}

func (v versions) run(program string, args ...string) string {
	var stderr strings.Builder
	cmd := exec.CommandContext(v.b.Context(), program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		v.b.Fatalf("%v: %v\n%s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// compare runs both versions in pairs. Each run gets new arguments, and prints a number.
func (v versions) compare(what, metric string, args func() []string) {
	measure := func(program string) func() float64 {
		return func() float64 {
			result, err := strconv.ParseFloat(v.run(program, args()...), 64)
			must(v.b, err)
			return result
		}
	}
	interleave(v.b, what+", against "+*release, metric, measure(v.released), measure(v.today))
}

func BenchmarkKafkaAgainstTheRelease(b *testing.B) {
	const n = 1_000_000
	v := buildVersions(b, "kafkarate")
	brokers, _ := kafka()
	for _, c := range []struct {
		partitions    int32
		keys, records int
		work          string
	}{{4, speedKeys, 20_000, "10ms"}, {4, speedKeys, n, "0"}, {4, n, n, "0"}, {200, n, n, "0"}} {
		s := newStream(b, c.partitions)
		s.fill(c.records, c.keys)
		what := fmt.Sprintf("%d partitions, %d keys, work %s", c.partitions, c.keys, c.work)
		v.compare(what, fmt.Sprint(c.partitions, "-", c.keys, "-", c.work), func() []string {
			return []string{"-brokers", brokers, "-topic", s.name, "-records", fmt.Sprint(c.records), "-work", c.work}
		})
	}
}

func BenchmarkBesideASlowPartition(b *testing.B) {
	slow := newStream(b, 1)
	slow.fill(2000, 40)
	brokers, _ := kafka()
	buildVersions(b, "kafkashare").compare("of 500 quick events, those in time", "in-time", func() []string {
		return []string{"-brokers", brokers, "-slow", slow.name, "-quick", newStream(b, 1).name}
	})
}
