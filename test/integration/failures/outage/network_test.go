package outage

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestBlackHoleBeforePostgres(t *testing.T) {
	const senderTimeout = 3 * time.Second
	w := world.New(t, world.Newest(t), func(cfg *config.Config) {
		cfg.Databases[0].DSN += config.Secret(fmt.Sprintf("&options=-c%%20wal_sender_timeout%%3D%d", senderTimeout.Milliseconds()))
	})
	postgres, _ := w.ThroughProxies()
	l := w.StartLoad(world.NewSeed(t))
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	l.More(20)
	postgres.BlackHole()
	began := time.Now()
	world.Await(t, "the session to end", func() error {
		if s := r.Bridge.Status(); !s.LastErrorAt.After(began) {
			return fmt.Errorf("state %s", s.State)
		}
		return nil
	})
	took := time.Since(began)
	postgres.Heal()
	t.Logf("noticed after %s: %s", took.Round(time.Millisecond), r.Bridge.Status().LastError)
	// The bridge's own measure of the silence tells which timeout has ended the session.
	var silence time.Duration
	said := r.Bridge.Status().LastError
	if match := regexp.MustCompile(`nothing received for (\w+): the server is silent`).FindStringSubmatch(said); match != nil {
		silence, _ = time.ParseDuration(match[1])
	}
	if silence == 0 || silence > 5*senderTimeout {
		t.Errorf("the session ended with %q, want a silence of about wal_sender_timeout (%s)", said, senderTimeout)
	}
	r.AwaitState(monitor.Streaming)
	t.Logf("streaming again after %s", time.Since(began).Round(time.Millisecond))
	l.Audit()
}

func TestResetsBeforePostgres(t *testing.T) {
	random := world.NewSeed(t)
	w := world.New(t, world.Newest(t), nil)
	postgres, _ := w.ThroughProxies()
	l := w.StartLoad(random)
	r := w.Run("")
	for round := range 10 {
		r.AwaitState(monitor.Streaming)
		if round%2 == 0 { // else it may be too early for any progress
			w.AwaitCaughtUp()
		}
		before := r.Bridge.Status().Sessions
		postgres.ResetAfter(random.IntN(64 << 10)) // in the middle of a message
		world.Await(t, "another session", func() error {
			if s := r.Bridge.Status(); s.Sessions == before {
				return fmt.Errorf("still in session %d, state %s", before, s.State)
			}
			return nil
		})
	}
	l.Audit()
}

// A broker that shuts down, or a load balancer without a backend, accepts a connection and closes it after the first request.
// If the Kafka client dropped its records then, later ones could overtake them.
func TestKafkaClosesNewConnections(t *testing.T) {
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			w := world.New(t, world.Newest(t), func(cfg *config.Config) { cfg.Delivery = delivery })
			_, kafka := w.ThroughProxies()
			l := w.StartLoad(world.NewSeed(t))
			r := w.Run("")
			l.More(50)
			w.AwaitCaughtUp()
			before := r.Bridge.Status()
			kafka.HangUp()
			<-time.After(4 * time.Second) // long enough for several attempts, and well below the timeout of a Kafka transaction
			kafka.Heal()
			duplicates := l.Audit()
			if s := r.Bridge.Status(); s.Sessions != before.Sessions || duplicates != 0 {
				t.Errorf("%d new sessions and %d duplicates, want none: %s", s.Sessions-before.Sessions, duplicates, s.LastError)
			}
		})
	}
}

func TestResetsBeforeKafka(t *testing.T) {
	random := world.NewSeed(t)
	w := world.New(t, world.Newest(t), nil)
	_, kafka := w.ThroughProxies()
	l := w.StartLoad(random)
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	for round := range 20 {
		l.More(random.IntN(30))
		if round%2 == 0 {
			kafka.Reset()
		} else {
			kafka.ResetAfter(random.IntN(256)) // in the middle of an acknowledgement
		}
	}
	duplicates := l.Audit()
	// The producer is idempotent: only a new session, which is a new producer, sends again.
	s := r.Bridge.Status()
	if s.Sessions == 1 && duplicates != 0 {
		t.Errorf("%d duplicates within one session", duplicates)
	}
	t.Logf("%d sessions, last error %q", s.Sessions, s.LastError)
}

func TestLatencyBeforeBothServers(t *testing.T) {
	w := world.New(t, world.Newest(t), nil)
	postgres, kafka := w.ThroughProxies()
	postgres.Delay(20 * time.Millisecond)
	kafka.Delay(20 * time.Millisecond)
	l := w.StartLoad(world.NewSeed(t))
	r := w.Run("")
	r.AwaitState(monitor.Streaming)
	l.More(100)
	if n := l.Audit(); n != 0 || r.Bridge.Status().Sessions != 1 {
		t.Errorf("%d duplicates in %d sessions, want none in one", n, r.Bridge.Status().Sessions)
	}
}
