//go:build speed

package services

import (
	"context"
	"crypto/rand"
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

// release is the last one in which consume had no engine, and the examples handled one message at a time.
const release = "9855163"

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

// bare reads with a new durable consumer of nats.go, and acknowledges each message. The release's example allowed one pending message.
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

func BenchmarkKafkaAgainstTheRelease(b *testing.B) {
	dir := b.TempDir()
	run := func(program string, args ...string) string {
		var stderr strings.Builder
		cmd := exec.CommandContext(b.Context(), program, args...)
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if err != nil {
			b.Fatalf("%v: %v\n%s", cmd, err, &stderr)
		}
		return strings.TrimSpace(string(out))
	}
	in := func(name string) string { return filepath.Join(dir, name) }
	run("git", "-C", "../..", "archive", "-o", in("consume.tar"), release, "consume")
	run("tar", "-C", dir, "-xf", in("consume.tar"))
	run("cp", "go.mod", "go.sum", dir)
	run("go", "mod", "edit", "-replace", "github.com/walferry/walferry/consume="+in("consume"), in("go.mod"))
	run("go", "build", "-modfile", in("go.mod"), "-o", in("released"), "./testdata/kafkarate")
	run("go", "build", "-o", in("today"), "./testdata/kafkarate")

	const n = 1_000_000
	s := newStream(b, 4)
	s.fill(n, speedKeys)
	addrs, _ := kafka()
	rate := func(program string, records int, work string) func() float64 {
		return func() float64 {
			perSecond, err := strconv.ParseFloat(run(in(program), "-brokers", addrs, "-topic", s.name, "-records", fmt.Sprint(records), "-work", work), 64)
			must(b, err)
			return perSecond
		}
	}
	interleave(b, "2,000 keys, 10 ms, against "+release, "work", rate("released", 20_000, "10ms"), rate("today", 20_000, "10ms"))
	interleave(b, "no work, against "+release, "no-work", rate("released", n, "0"), rate("today", n, "0"))
}
