package services

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	onkafka "github.com/walferry/walferry/consume/kafka"
	"github.com/walferry/walferry/consume/subscribe"
)

// One record makes a goroutine of the handler panic. It uses up its attempts, the log names it, and no other record becomes a dead letter.
func TestARecordThatEndsTheProcess(t *testing.T) {
	t.Parallel()
	const records, attempts = 3000, 3
	s := newStream(t, 1)
	s.create(s.name+".dead", 1, nil)
	s.produce(0, records, records)
	brokers, _ := kafka()
	var log strings.Builder
	for crashes := 0; ; crashes++ {
		if crashes > attempts+3 {
			t.Fatalf("the consumer has crashed %d times:\n%s", crashes, &log)
		}
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		cmd := exec.CommandContext(ctx, os.Args[0])
		cmd.Env = append(os.Environ(), "CONSUME_AS=crashing", "CONSUME_TOPIC="+s.name, "CONSUME_KAFKA="+brokers)
		output, err := cmd.CombinedOutput()
		cancel()
		log.Write(output)
		if err == nil {
			t.Log(crashes, "crashes")
			break
		}
	}
	if at, metadata := s.offset(); at != records || metadata != "" {
		t.Errorf("committed %d %q, want %d", at, metadata, records)
	}
	letters := (&database{t: t}).records(s.name + ".dead")
	if len(letters) != 1 || string(letters[0].Key) != "5" || consume.Message(letters[0]).Headers[consume.HeaderAttempts] != fmt.Sprint(attempts) {
		t.Errorf("got %d dead letters, want only that of key 5, after %d attempts", len(letters), attempts)
	}
	if want := "a record has ended the process group=" + s.name + " topic=" + s.name + " partition=0 offset=5 "; !strings.Contains(log.String(), want) {
		t.Errorf("the log lacks %q:\n%s", want, &log)
	}
}

// crashingProcess ends when it has finished all records.
func crashingProcess(ctx context.Context, topic string) error {
	cfg := subscribe.Config{Group: topic, Topics: []string{topic}, Attempts: 3, DeadLetters: topic + ".dead"}
	consumer, err := onkafka.New(cfg, func(ctx context.Context, m event.Message) error {
		if string(m.Key) == "5" {
			go panic("in a goroutine of the handler")
			<-ctx.Done()
		}
		return nil
	}, kgo.SeedBrokers(strings.Split(os.Getenv("CONSUME_KAFKA"), ",")...), kgo.InstanceID("consumer"))
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	go func() {
		defer stop()
		for tick := time.Tick(10 * time.Millisecond); len(consumer.Status()) == 0 || consumer.Status()[0].Frontier < 3000; {
			<-tick
		}
	}()
	return consumer.Run(ctx)
}
