package scenarios

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/site"
)

// cutter is a broker behind a proxy that ends a connection when certain events pass.
type cutter struct {
	site.Broker
	from, to string // host and port of the broker, and of the proxy
	at       atomic.Pointer[regexp.Regexp]
	cuts     atomic.Int64
	letters  atomic.Bool // it also cuts at dead letters
}

func (b *cutter) Keys() site.Keys {
	keys := b.Broker.Keys()
	keys.Sink = strings.ReplaceAll(keys.Sink, b.from, b.to)
	return keys
}

// cutAt chooses the events by a regular expression for their text.
func (b *cutter) cutAt(texts string) { b.at.Store(regexp.MustCompile(`"(` + texts + `)"`)) }

func (c *cell) behindCutter(texts string) *cutter {
	c.open()
	u, err := url.Parse(c.Broker.Address())
	c.Check(err)
	proxy := netfault.NewProxy(c.T, u.Host)
	b := &cutter{Broker: c.Broker, from: u.Host, to: proxy.Listener.Addr().String()}
	b.cutAt(texts)
	proxy.Mu.Lock()
	defer proxy.Mu.Unlock()
	proxy.Carry = func(to net.Conn, chunk []byte, fromServer bool) error {
		spared := bytes.Contains(chunk, []byte("$KV.")) || !b.letters.Load() && bytes.Contains(chunk, []byte("__walferry."))
		if !fromServer && b.at.Load().Match(chunk) && !spared {
			b.cuts.Add(1)
			return errors.New("cut")
		}
		_, err := to.Write(chunk)
		return err
	}
	c.Broker = b
	return b
}

// expectFirst waits until the first deliveries of each key are those in want, which is sorted by key.
func (c *cell) expectFirst(want string) {
	c.T.Helper()
	site.Await(c.T, "the events", func() error {
		var got []string
		for _, m := range c.Broker.Messages() {
			if !slices.Contains(got, m.Text()) {
				got = append(got, m.Text())
			}
		}
		slices.SortStableFunc(got, func(a, b string) int { return int(a[0]) - int(b[0]) })
		if strings.Join(got, " ") != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}

func TestScenarioOfEndedConnections(t *testing.T) {
	t.Parallel()
	for name, play := range map[string]func(*cell){"dead letter": cutToLetter, "halt": cutToHalt, "one key": cutWithOneKey, "outage": cutByOutage} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, source := range allSources {
				for _, b := range allBrokers {
					if b.name == "nats" || b.name == "rabbitmq" { // other clients connect again within a session
						inCell(t, source, b, play)
					}
				}
			}
		})
	}
}

func cutToLetter(c *cell) {
	proxy := c.behindCutter("b1")
	c.SetUp(letters, small)
	c.Write("a1", "b1", "b2", "d1!", "c1", "c2", "a2")
	bridge := c.Run()
	c.expectFirst("a1 a2 b2 c1 c2")
	c.pruneUntil("b1 d1!")
	c.Do(0, "dlq list", c.IDOf("b1"), "ends the connection")
	bridge.Stop()

	c.Use(letters)
	c.Do(1, "dlq retry", "1 published", "ends the connection")
	proxy.cutAt("no event")
	c.Do(0, "dlq retry", "1 published")
	c.expectFirst("a1 a2 b2 b1 c1 c2 d1!")
}

func cutToHalt(c *cell) {
	proxy := c.behindCutter("b1")
	c.SetUp()
	c.Write("a1", "b1", "c1", "b2")
	c.Run().AwaitState("failed", "ends the connection")
	cuts := proxy.cuts.Load()
	c.expectFirst("a1 c1")
	c.Do(0, "dlq add "+position.FindString(c.Do(0, "dlq show", "halted before", c.IDOf("b1"))))
	c.expectFirst("a1 b2 c1")
	if more := proxy.cuts.Load() - cuts; more > 0 {
		c.T.Errorf("the event was sent %d more times after the halt", more)
	}
}

// No other event can show that the broker works, so a person has to decide.
func cutWithOneKey(c *cell) {
	c.behindCutter("a2")
	c.SetUp(letters)
	c.Write("a1", "a2", "a3")
	c.Run()
	at := position.FindString(c.AwaitDo(0, "dlq show", c.IDOf("a2"), "outage"))
	c.AwaitDo(1, "status", "`walferry dlq show` names the event")
	c.expectFirst("a1")
	c.Do(0, "dlq add "+at)
	c.expectFirst("a1 a3")
}

// The broker takes connections and the events of another topic, but none of this one.
func cutByOutage(c *cell) {
	proxy := c.behindCutter("[abc][12]")
	c.SetUp(letters)
	c.Write("a1")
	c.Exec(strings.Replace(site.InsertOutbox, "'order'", "'invoice'", 1), "z", `"z1"`)
	c.Write("b1", "a2", "c1")
	bridge := c.Run()
	site.Await(c.T, "more failures than a bad event causes", func() error {
		if n := proxy.cuts.Load(); n < 8 {
			return fmt.Errorf("%d so far", n)
		}
		return nil
	})
	proxy.cutAt("no event")
	c.expectFirst("a1 a2 b1 c1 z1")
	c.AwaitDo(0, "dlq show", "no halt is recorded")
	if strings.Contains(bridge.Output(), "is a dead letter") {
		c.T.Error("the outage has made a dead letter")
	}
}
