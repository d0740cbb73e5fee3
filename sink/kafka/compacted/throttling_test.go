package compacted

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// throttleEverySecondLogin makes the brokers answer as MSK does. A login lasts for five seconds, and a connection takes one.
func (r *rig) throttleEverySecondLogin() {
	r.kafka.ControlKey(int16(kmsg.SASLHandshake), func(request kmsg.Request) (kmsg.Response, error, bool) {
		r.kafka.KeepControl()
		return request.ResponseKind(), nil, true
	})
	var logins atomic.Int64
	r.kafka.ControlKey(int16(kmsg.SASLAuthenticate), func(request kmsg.Request) (kmsg.Response, error, bool) {
		r.kafka.KeepControl()
		response := request.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		response.SessionLifetimeMillis = 5000
		if logins.Add(1)%2 == 1 {
			response.ErrorCode = kerr.SaslAuthenticationFailed.Code
			response.ErrorMessage = new("Too many connects")
		}
		return response, nil, true
	})
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		wait.For(ctx, time.Second)
		conn, err := r.network.DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return kafkaclient.NoticeThrottling(conn, func() {}), nil
	}
	r.client = append(r.client, kgo.Dialer(dial), kgo.SASL(plain.Auth{User: "u", Pass: "p"}.AsMechanism()), kgo.DisableClientMetrics())
}

// The first connections must log in again before the last one is open.
func TestAThrottledLoginClosesNoOtherConnection(t *testing.T) {
	onRig(t, func(r *rig) {
		r.write("a/s=1")
		r.delay.Store(5)
		r.throttleEverySecondLogin()
		r.expect("a/s", "a/s=1")
		r.expectPasses(1)
	})
}
