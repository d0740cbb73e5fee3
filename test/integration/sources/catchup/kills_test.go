package catchup

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var kills = flag.Int("kills", 3, "how often TestKills kills walferry while it catches up")

func TestKills(t *testing.T) {
	for _, delivery := range []string{"at_least_once", "exactly_once"} {
		t.Run(delivery, func(t *testing.T) {
			t.Parallel()
			seeds := site.Kafka(t)
			l := newLab(t, newest, nil, small, fmt.Sprintf("kafka: {brokers: '%s', topics: {partitions: 1}}\ndelivery: %s\ncheckpoint: {interval: 100ms}", strings.Join(seeds, ","), delivery))
			dice, during := rand.New(rand.NewPCG(1, 2)), 0
			for during < *kills {
				l.write(25)
				p := l.Run()
				site.Await(t, "a catch-up", func() error {
					if output := p.Output(); !strings.Contains(output, "catching up") && !strings.Contains(output, "is streamed") {
						return fmt.Errorf("got %s", output)
					}
					return nil
				})
				<-time.After(time.Duration(dice.IntN(200)) * time.Millisecond)
				p.Kill()
				if strings.Contains(p.Output(), "catching up") && !strings.Contains(p.Output(), "caught up") {
					during++
				}
				l.AwaitQuery("0", copies)
			}
			l.Do(0, "run --until-lsn "+l.end())
			repeated := l.consume(seeds)
			t.Logf("%d kills, %d events, 0 lost, 0 out of order, %d twice", during, l.seq, repeated)
			if repeated > 0 && delivery == "exactly_once" {
				t.Errorf("%d events came twice", repeated)
			}
		})
	}
}

// consume reads the only partition of the topic, whose first deliveries must be all events in order. It returns how many were repeated.
func (l *lab) consume(seeds []string) (repeated int) {
	last := 0
	brokers.ReadKafka(l.T, seeds, brokers.Topic(l.Name), func(r *kgo.Record) {
		switch seq, _ := strconv.Atoi(string(seqPattern.FindSubmatch(r.Value)[1])); {
		case seq <= last:
			repeated++
		case seq > last+1:
			l.T.Fatalf("event %d follows %d", seq, last)
		default:
			last = seq
		}
	})
	if last != l.seq {
		l.T.Fatalf("the topic ends with event %d of %d", last, l.seq)
	}
	return repeated
}
