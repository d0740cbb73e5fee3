// Package contact explains why a process has not reached a Kafka cluster yet, and names the setting.
//
// The error of a request seldom says that: kgo repeats the request, and at a deadline returns only the error of the context. So a Record
// watches the connections. It changes no request and no retry, and explains nothing once an advertised broker has answered.
package contact

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
	"github.com/walferry/walferry/sink/kafka/seeds"
)

// stage is how far the best connection to an address has come.
type stage int

const (
	dialed  stage = iota
	greeted       // it has answered ApiVersions, which needs no login
	served        // it has answered a request after the login
)

// address is what is known of a seed or of an advertised broker.
type address struct {
	stage   stage
	failure error // the last one at this stage, or nil
}

// Record is what the clients with the same brokers and login have seen. It is a kgo.Hook, and safe for concurrent use.
type Record struct {
	kafka config.Kafka
	made  atomic.Bool

	mu        sync.Mutex
	addresses map[string]address
}

// Records are those of a process. The zero value has none yet.
type Records struct{ byAccess sync.Map }

// Of returns the Record for k. access identifies its brokers and its login. If all is nil, it is a new one.
func (all *Records) Of(k config.Kafka, access string) *Record {
	r := &Record{kafka: k, addresses: map[string]address{}}
	if all == nil {
		return r
	}
	shared, _ := all.byAccess.LoadOrStore(access, r)
	return shared.(*Record)
}

// Made reports whether a broker has answered at its advertised address.
func (r *Record) Made() bool { return r.made.Load() }

// Watch returns dial, with its attempts recorded.
func (r *Record) Watch(dial seeds.DialFunc) seeds.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		r.reach(addr, dialed)
		conn, err := dial(ctx, network, addr)
		if err != nil && ctx.Err() == nil {
			r.fail(addr, err)
		}
		return conn, err
	}
}

// OnBrokerConnect implements kgo.HookBrokerConnect. It records a refused login. Other errors here may be those of a server of tokens.
func (r *Record) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if match.Of[*kerr.Error](err) {
		r.fail(addrOf(broker), err)
	}
}

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (r *Record) OnBrokerWrite(broker kgo.BrokerMetadata, _ int16, _ int, _, _ time.Duration, err error) {
	if hungUp(err) {
		r.fail(addrOf(broker), err)
	}
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (r *Record) OnBrokerRead(broker kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if r.Made() {
		return
	}
	endedByClient := match.Is(context.Canceled, context.DeadlineExceeded, kgo.ErrClientClosed, net.ErrClosed)(err)
	switch request := kmsg.Key(key); {
	case endedByClient:
	case err != nil:
		r.fail(addrOf(broker), err)
	case request == kmsg.ApiVersions, request == kmsg.SASLHandshake, request == kmsg.SASLAuthenticate:
		r.reach(addrOf(broker), greeted)
	case broker.NodeID < 0: // a seed
		r.reach(addrOf(broker), served)
	default:
		r.made.Store(true)
	}
}

func addrOf(broker kgo.BrokerMetadata) string {
	return net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
}

func (r *Record) reach(addr string, s stage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if a, known := r.addresses[addr]; !known || s > a.stage {
		r.addresses[addr] = address{stage: s}
	}
}

func (r *Record) fail(addr string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.addresses[addr] = address{stage: r.addresses[addr].stage, failure: err}
}

// CheckAdvertised is the advice for an advertised address that cannot be used.
const CheckAdvertised = "if that broker runs, name a listener in kafka.brokers that is meant for this host, open the network to that address, " +
	"or correct advertised.listeners of the broker"

const (
	checkAddress = "check that the broker runs, and the host and port in kafka.brokers"
	correctPort  = "correct the port in kafka.brokers"
	otherCauses  = ". Otherwise the broker is restarting, or the port in kafka.brokers is wrong"
)

// cause is why an address cannot be used. It is zero if that is not known.
type cause struct{ reason, advice string }

// Explain returns err as a *hint.ContactError if it comes from a failed first contact, and otherwise as it is.
func (r *Record) Explain(err error) error {
	if err == nil || r.Made() || match.Of[*hint.ContactError](err) {
		return err
	}
	if isAboutConnection := r.causeOf(err, dialed) != (cause{}); !isAboutConnection {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	seedServes := slices.ContainsFunc(slices.Collect(maps.Values(r.addresses)), func(a address) bool { return a.stage == served })
	var reasons []string
	var advice string
	for _, addr := range slices.Sorted(maps.Keys(r.addresses)) {
		c := r.causeAt(r.addresses[addr], err)
		switch {
		case c == cause{}:
		case !seedServes:
			reasons = append(reasons, fmt.Sprintf("at %s: %s", addr, c.reason))
			if advice == "" || advice == checkAddress { // a seed that is down says the least about the settings
				advice = c.advice
			}
		case !slices.Contains(r.kafka.Brokers, addr):
			return advertised(addr, c, err)
		}
	}
	if advice == "" {
		return err
	}
	return &hint.ContactError{Reason: "connect to Kafka " + strings.Join(reasons, "; "), Hint: advice, Err: err}
}

// advertised returns the error for an address that a seed has named. The settings have worked with that seed.
func advertised(addr string, c cause, err error) error {
	reason := fmt.Sprintf("the brokers answer, but advertise %s, which this host cannot reach: %s", addr, c.reason)
	if match.Of[*tls.CertificateVerificationError](err) {
		return &hint.ContactError{Reason: reason, Hint: c.advice, Err: err}
	}
	return &hint.ContactError{Reason: reason, Hint: CheckAdvertised, Err: err}
}

// causeAt returns what is wrong with an address. err is the error of the request.
func (r *Record) causeAt(a address, err error) cause {
	switch {
	case a.stage == served:
		return cause{}
	case hungUp(a.failure) && match.TLSAlert(err): // another connection has seen the end before the alert
		return r.causeOf(err, a.stage)
	case a.failure != nil:
		return r.causeOf(a.failure, a.stage)
	case a.stage == dialed && timedOut(err):
		return cause{"it does not answer in time", checkAddress}
	}
	return cause{}
}

// causeOf interprets the error of a connection. kgo has no types for an answer in another protocol.
func (r *Record) causeOf(err error, s stage) cause {
	text := err.Error()
	switch {
	case match.Of[*config.SecretsError](err):
		return cause{}
	case match.Of[kafkaclient.ThrottledError](err):
		return cause{text, kafkaclient.ThrottledHint}
	case match.Of[*kerr.Error](err):
		return r.causeOfRefusal(err)
	case strings.Contains(text, "tls alert record"):
		return cause{"it expects TLS", "set kafka.tls.enabled to true, and kafka.tls.ca_file if the brokers have a private CA"}
	case strings.Contains(text, " response size "):
		return cause{"it does not speak Kafka's protocol", correctPort}
	case match.Of[tls.RecordHeaderError](err):
		return cause{"it does not speak TLS", correctPort + ", or remove kafka.tls"}
	case match.Of[*tls.CertificateVerificationError](err):
		return cause{text, "check the CA, the host name and the validity of the certificate; " +
			"kafka.tls.ca_file names a private CA, and kafka.tls.server_name another host name"}
	case match.TLSAlert(err):
		return cause{text, "the broker rejects the TLS handshake: it may require a client certificate, or one from another CA; " +
			"set kafka.tls.cert_file and kafka.tls.key_file"}
	case hungUp(err):
		return r.causeOfHangUp(s)
	}
	if failed, ok := errors.AsType[*net.OpError](err); ok && !timedOut(err) {
		return cause{failed.Err.Error(), checkAddress}
	}
	if timedOut(err) {
		return cause{"it does not answer in time", checkAddress}
	}
	return cause{}
}

// causeOfHangUp names the likely causes. A broker closes the connection without a word if TLS or SASL differ, but also while it stops.
// So does the listener of a controller.
func (r *Record) causeOfHangUp(s stage) cause {
	switch {
	case s == greeted && r.kafka.SASL.Mechanism == "":
		return cause{
			"it closes the connection at the first request: is SASL missing?",
			"if the listener needs a login, set kafka.sasl with mechanism, username and password" + otherCauses,
		}
	case s == greeted:
		return cause{"it closes the connection during or after the login", "check kafka.sasl, unless the broker is restarting"}
	case r.kafka.TLS.Enabled:
		return cause{
			"it closes the connection at once: is TLS misconfigured?",
			"if the listener has no TLS, remove kafka.tls; if it needs a client certificate, set kafka.tls.cert_file" + otherCauses,
		}
	}
	return cause{"it closes the connection at once: is TLS missing?", "if the listener has TLS, set kafka.tls.enabled to true" + otherCauses}
}

// causeOfRefusal interprets the answer to a login. That of a token keeps its general advice.
func (r *Record) causeOfRefusal(err error) cause {
	mechanism := r.kafka.SASL.Mechanism
	hasPassword := mechanism != config.OAuthBearer && mechanism != config.MSKIAM
	switch {
	case errors.Is(err, kerr.IllegalSaslState):
		return cause{"it expects no login (ILLEGAL_SASL_STATE)", "remove kafka.sasl, or name a listener with SASL in kafka.brokers"}
	case errors.Is(err, kerr.UnsupportedSaslMechanism):
		return cause{
			"it does not offer the mechanism " + mechanism + " (UNSUPPORTED_SASL_MECHANISM)",
			"check kafka.sasl.mechanism: the listener's sasl.enabled.mechanisms must have it. Those for passwords are SCRAM-SHA-512, SCRAM-SHA-256 and PLAIN",
		}
	case errors.Is(err, kerr.SaslAuthenticationFailed) && hasPassword:
		return cause{err.Error(), "check kafka.sasl.username and kafka.sasl.password; the user may also exist only for another kafka.sasl.mechanism"}
	}
	return cause{}
}

func hungUp(err error) bool {
	return match.Is(io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE)(err)
}

func timedOut(err error) bool {
	return match.Is(context.DeadlineExceeded, os.ErrDeadlineExceeded, syscall.ETIMEDOUT, seeds.ErrSilent)(err)
}
