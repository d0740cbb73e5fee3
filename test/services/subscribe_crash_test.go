package services

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

// service is one of processes that has joined a group.
type service struct {
	*os.Process
	ended chan error
}

func startService(t *testing.T, name string, at address, log *logbook, env ...string) *service {
	t.Helper()
	text, err := json.Marshal(at)
	must(t, err)
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env, cmd.Stdout, cmd.Stderr = append(append(os.Environ(), env...), "CONSUME_AS="+name, "CONSUME_TOPIC="+string(text)), log, log
	must(t, cmd.Start())
	s := &service{cmd.Process, make(chan error, 1)}
	go func() { s.ended <- cmd.Wait() }()
	return s
}

// serve runs a handler in the group at an address until SIGTERM, and prints when it is ready.
func serve(ctx context.Context, addressJSON string, cfg subscribe.Config, handle subscribe.Handler) error {
	var at address
	if err := json.Unmarshal([]byte(addressJSON), &at); err != nil {
		return err
	}
	consumer, err := brokers[at.Broker].join(at.URL, at.config(cfg), handle)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	go func() {
		for tick := time.Tick(10 * time.Millisecond); consumer.Ready() != nil; {
			<-tick
		}
		fmt.Println(consuming)
	}()
	return consumer.Run(ctx)
}

// One record makes a goroutine of the handler panic. It uses up its attempts, the log names it, and no other record becomes a dead letter.
func TestSubscribeARecordThatEndsTheProcess(t *testing.T) {
	onCarriers(t, testARecordThatEndsTheProcess)
}

func testARecordThatEndsTheProcess(s *subscription) {
	const records, attempts = 3000, 3
	s.produce(records, records-1-5) // the last one has the key 5 too
	at, log := s.address(), new(logbook)
	finished := func() bool {
		handled := map[string]bool{}
		for line := range strings.Lines(log.String()) {
			if strings.HasPrefix(line, "handled ") {
				handled[line] = true
			}
		}
		return len(handled) == records-1
	}
	said := func() string { return regexp.MustCompile(`(?m)^handled .*\n`).ReplaceAllString(log.String(), "") }
	for crashes := 0; ; crashes++ {
		if crashes > attempts+3 {
			s.t.Fatalf("the consumer has crashed %d times:\n%s", crashes, said())
		}
		process := startService(s.t, "crashing", at, log, "CONSUME_INSTANCE=consumer")
		eventually(s.t, "a crash, or the end", func() bool { return len(process.ended) > 0 || finished() })
		if len(process.ended) == 0 {
			must(s.t, process.Signal(syscall.SIGTERM))
			must(s.t, <-process.ended)
			break
		}
	}
	letters := s.deadLetters()
	if len(letters) != 1 || string(letters[0].Value) != "5" || letters[0].Headers[subscribe.HeaderAttempts] != fmt.Sprint(attempts) {
		s.t.Errorf("got the dead letters %v, want only record 5, after %d attempts", letters, attempts)
	}
	place := map[string]string{"kafka": "offset=5", "nats": "offset=6", "rabbitmq": `offset=\d+ id=5`}[at.Broker]
	if want := "a record has ended the process group=" + at.Group + " topic=" + at.Topic + " partition=0 " + place + " "; !regexp.MustCompile(want).MatchString(said()) {
		s.t.Errorf("the log lacks %q:\n%s", want, said())
	}
}

func crashingProcess(ctx context.Context, at string) error {
	return serve(ctx, at, subscribe.Config{Attempts: 3, CommitInterval: 300 * time.Millisecond}, func(ctx context.Context, m event.Message) error {
		if string(m.Value) == "5" {
			go panic("in a goroutine of the handler")
			<-ctx.Done()
		}
		fmt.Printf("handled %s\n", m.Value)
		return nil
	})
}
