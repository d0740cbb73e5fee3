package kafkabroker

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/walferry/walferry/internal/config"
)

// Only an address that the brokers alone know, and that was never reached, is their mistake.
func TestUnreachableAdvertisedAddresses(t *testing.T) {
	var reported []error
	up := map[string]bool{"known:1": true}
	d := newBrokerDialer(Options{
		Kafka: config.Kafka{Brokers: []string{"seed:1"}},
		Dial: func(_ context.Context, _, addr string) (net.Conn, error) {
			if up[addr] {
				return nil, nil
			}
			return nil, &net.OpError{Op: "dial", Err: errors.New("refused")}
		},
	})
	d.unreachable = func(err error) { reported = append(reported, err) }
	dial := d.dialer(new(config.TLS).Load)
	mustDial := func(addr string, advertised bool) {
		t.Helper()
		_, err := dial(t.Context(), "tcp", addr)
		if _, ok := errors.AsType[*AdvertisedError](err); err == nil || ok != advertised {
			t.Errorf("%s: %v, want an AdvertisedError: %t", addr, err, advertised)
		}
	}
	if _, err := dial(t.Context(), "tcp", "known:1"); err != nil {
		t.Error(err)
	}
	up["known:1"] = false
	for range 2 * dialAttempts {
		mustDial("seed:1", false)
		mustDial("known:1", false)
		mustDial("internal:1", true)
	}
	if len(reported) != 1 {
		t.Errorf("reported %v, want one", reported)
	}
}

func TestReasonsInTheClientsLog(t *testing.T) {
	for produced, want := range map[string]string{
		"orders[0{12=>15}]": "",
		"orders[0{skipped@12=>15}, 1{12=>15}], pay.2[3{12=>13}]":                                                                     "",
		"orders[0{retrying@-1,1(NOT_ENOUGH_REPLICAS: Messages are rejected since there are fewer in-sync replicas than required.)}]": "orders/0: NOT_ENOUGH_REPLICAS",
		"orders[0{12=>15}], a-b_c.d[1{3=>4}, 12{retrying@-1,1(REQUEST_TIMED_OUT: The request timed out.)}]":                          "a-b_c.d/12: REQUEST_TIMED_OUT",
	} {
		if got := refusedPartition(produced); got != want {
			t.Errorf("%s: %q, want %q", produced, got, want)
		}
	}
}
