package kafkabroker

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
	"github.com/walferry/walferry/sink/kafka/seeds"
)

// throttledFor is how long a broker gets no new connection after it has throttled a login. MSK counts them by the second.
const throttledFor = time.Second

// throttle makes clients wait for a broker that limits the rate of logins. The zero value is ready for use.
type throttle struct {
	until sync.Map // the end of the wait, by address
}

// pace returns dial, but its connections notice a throttled login, and the next ones wait.
func (t *throttle) pace(dial seeds.DialFunc) seeds.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if until, throttled := t.until.Load(addr); throttled {
			wait.For(ctx, time.Until(until.(time.Time)))
		}
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return kafkaclient.NoticeThrottling(conn, func() { t.until.Store(addr, time.Now().Add(throttledFor)) }), nil
	}
}
