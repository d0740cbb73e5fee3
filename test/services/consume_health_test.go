package services

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// logbook collects log lines.
type logbook struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logbook) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *logbook) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *logbook) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

func (l *logbook) await(t *testing.T, want string) {
	t.Helper()
	defer func() { t.Log(l) }()
	eventually(t, "the log says "+want, func() bool { return strings.Contains(l.String(), want) })
}

func says(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func (m *member) awaitNotReady(t *testing.T, want string) {
	t.Helper()
	eventually(t, "Ready says "+want, func() bool { return strings.Contains(fmt.Sprint(m.Ready()), want) })
}

func (m *member) awaitEnd(t *testing.T, want string) {
	t.Helper()
	eventually(t, "Run ends", func() bool { return len(m.result) > 0 })
	says(t, <-m.result, want)
}

func TestSaysWhyItDoesNotConsume(t *testing.T) {
	t.Parallel()
	s := newStream(t, 1)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer silent.Close()
	// The near end of a connection has a port on which nobody can listen.
	closed, err := net.Dial("tcp", silent.Addr().String())
	must(t, err)
	defer closed.Close()
	var all sync.WaitGroup
	defer all.Wait()
	for want, opt := range map[string]kgo.Opt{
		"connection refused":   kgo.SeedBrokers(closed.LocalAddr().String()),
		"no answer from Kafka": kgo.SeedBrokers(silent.Addr().String()),
		"needs TLS or SASL":    kgo.DialTLSConfig(&tls.Config{}),
		"none does not exist":  kgo.ConsumeTopics(s.name + ".none"),
		"SESSION_TIMEOUT":      kgo.SessionTimeout(time.Hour),
	} {
		all.Go(func() {
			t.Run(want, func(t *testing.T) {
				log, began := new(logbook), time.Now()
				m := s.start(consume.Config{Log: log.logger()}, new(tally).handle, opt)
				defer m.stop(t)
				m.awaitNotReady(t, want)
				log.await(t, want)
				t.Log("after", time.Since(began))
			})
		})
	}
}

func TestARefusedLoginEndsRun(t *testing.T) {
	t.Parallel()
	broker, err := servers.Kafka(t.Context(), servers.KafkaOptions{
		Listeners: map[string]string{"LOGIN": "SASL_PLAINTEXT"},
		Properties: map[string]string{
			"listener.name.login.sasl.enabled.mechanisms": "PLAIN",
			"listener.name.login.plain.sasl.jaas.config":  `org.apache.kafka.common.security.plain.PlainLoginModule required user_billing="right";`,
		},
	})
	must(t, err)
	defer broker.Close()
	s, listener := newStreamOn(t, broker.Addr(), 1), kgo.SeedBrokers(broker.ListenerAddr("LOGIN"))
	login := func(password string) kgo.Opt {
		return kgo.SASL(plain.Auth{User: "billing", Pass: password}.AsMechanism())
	}
	s.start(consume.Config{}, new(tally).handle, listener, login("wrong")).awaitEnd(t, "SASL_AUTHENTICATION_FAILED")
	s.start(consume.Config{}, new(tally).handle, login("right")).awaitEnd(t, "refuses the login") // that listener takes none
	m := s.start(consume.Config{}, new(tally).handle, listener)
	m.awaitNotReady(t, "SASL")
	m.stop(t)
	m = s.start(consume.Config{}, new(tally).handle, listener, login("right"))
	m.awaitReady(t)
	m.stop(t)
	says(t, m.Ready(), "not running")
}

// Amazon MSK refuses a login with the code of a wrong password if too many come at once.
func TestAThrottledLoginDoesNotEndRun(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(3))
	must(t, err)
	t.Cleanup(cluster.Close)
	cluster.ControlKey(int16(kmsg.SASLHandshake), func(request kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		return request.ResponseKind(), nil, true
	})
	logins := 0
	cluster.ControlKey(int16(kmsg.SASLAuthenticate), func(request kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		response := request.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		logins++
		if logins%2 == 1 {
			response.ErrorCode = kerr.SaslAuthenticationFailed.Code
			response.ErrorMessage = new("Too many connects")
		}
		return response, nil, true
	})
	s := newStreamOn(t, cluster.ListenAddrs()[0], 1)
	login := kgo.SASL(plain.Auth{User: "billing", Pass: "right"}.AsMechanism())
	m := s.start(consume.Config{}, new(tally).handle, login, kgo.MetadataMinAge(100*time.Millisecond))
	m.awaitReady(t)
	s.produce(0, 10, 1)
	s.awaitCommit(s.name, 10)
	m.stop(t)
}

func TestAMissingRetryTopicIsSaidAtTheStart(t *testing.T) {
	t.Parallel()
	s, log := newStream(t, 1), new(logbook)
	cfg := consume.Config{DeadLetters: s.name + ".dead", RetryDelays: []time.Duration{time.Hour}, Log: log.logger()}
	fail := func(context.Context, *kgo.Record) error { return errors.New("a bug") }
	defer s.start(cfg, fail, kgo.UnknownTopicRetries(0), kgo.MetadataMinAge(100*time.Millisecond)).stop(t)
	log.await(t, ".retry.1 does not exist")
	s.produce(0, 1, 1)
	log.await(t, "the handler had failed: a bug")
}

// A handler has the only connection, and waits for a second one. The log says so, and the lag grows although nothing is fetched.
func TestAHangingHandlerIsSeen(t *testing.T) {
	t.Parallel()
	db, s, log := newDatabase(t, newest, ""), newStream(t, 1), new(logbook)
	db.dsn += "&pool_max_conns=1"
	pool := newInbox(t, db)
	s.events(0, 20)
	cfg := consume.Config{Log: log.logger(), DrainTimeout: time.Millisecond, MaxRecords: 10}
	m := s.start(cfg, consume.WithInbox(box.For(pool, "billing"), func(ctx context.Context, _ pgx.Tx, _ *kgo.Record) error { return pool.Ping(ctx) }))
	defer m.stop(t)
	log.await(t, "handlers have not returned; they may wait for a lock")
	s.events(20, 50)
	eventually(t, "the lag is 50", func() bool { return m.Status()[0].Lag == 50 })
}

// Two consumers share a group. The retries of one wait for it, however long the other has their topic.
func TestRetriesOfAnotherConsumer(t *testing.T) {
	t.Parallel()
	s, log, users, orders := newStream(t, 1), new(logbook), new(tally), new(tally)
	s.create(s.name+".users", 1, nil)
	s.create(s.name+".retry.1", 2, nil)
	s.produce(0, 20, 20)
	m := s.start(consume.Config{RetryDelays: []time.Duration{time.Hour}}, func(context.Context, *kgo.Record) error { return errors.New("once") })
	s.drain(s.name)
	m.stop(t)
	now := []time.Duration{0}
	m = s.start(consume.Config{Topics: []string{s.name + ".users"}, RetryDelays: now, Log: log.logger()}, users.handle)
	log.await(t, "use a group for each consumer")
	m.stop(t)
	// Topics that a pattern has found are the consumer's own.
	defer s.start(consume.Config{Topics: []string{"^" + s.name + "$"}, RetryDelays: now}, orders.handle, kgo.ConsumeRegex()).stop(t)
	s.drain(s.name + ".retry.1")
	equal(t, "orders for the handler of users", users.Load(), 0)
	equal(t, "orders for their own handler", orders.Load(), 20)
}
