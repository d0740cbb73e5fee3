package natsbroker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/sink"
)

// Fatalf returns an error that a person has to correct.
func Fatalf(hint, format string, args ...any) error {
	return broker.NewError(sink.Fatal, hint, fmt.Errorf(format, args...))
}

// IsBadLogin reports whether a server has rejected a login.
func IsBadLogin(err error) bool {
	return errors.Is(err, nats.ErrAuthorization) || errors.Is(err, nats.ErrAuthExpired) || errors.Is(err, nats.ErrAuthRevoked) ||
		errors.Is(err, nats.ErrAccountAuthExpired) || errors.Is(err, nats.ErrNkeysNotSupported)
}

// The codes of JetStream's errors that its client has no name for.
const (
	codeAccountFull   jetstream.ErrorCode = 10002
	codeNoPeers       jetstream.ErrorCode = 10005
	codeUnavailable   jetstream.ErrorCode = 10008
	codeServerFull    jetstream.ErrorCode = 10023
	codeNoStorage     jetstream.ErrorCode = 10047
	codeInvalidStream jetstream.ErrorCode = 10052
	codeNoCluster     jetstream.ErrorCode = 10074
	codeNotStored     jetstream.ErrorCode = 10077 // a limit of the stream, or any other failure of its store
	codeSealed        jetstream.ErrorCode = 10109
	codeOffline       jetstream.ErrorCode = 10118
	codeIDInProcess   jetstream.ErrorCode = 10158
	codeNotReady      jetstream.ErrorCode = 10163
	codeTooFast       jetstream.ErrorCode = 10167
)

// Code returns the code of JetStream's answer in err, or 0.
func Code(err error) jetstream.ErrorCode {
	if e, ok := errors.AsType[*jetstream.APIError](err); ok {
		return e.ErrorCode
	}
	return 0
}

var (
	errNoLeader   = errors.New("the stream has no leader")
	errUnanswered = errors.New("JetStream does not answer")
)

// passes reports whether the same request may succeed in a moment.
func passes(err error) bool {
	switch Code(err) {
	case codeUnavailable, codeOffline, codeIDInProcess, codeNotReady, codeTooFast, jetstream.JSErrCodeStreamWrongLastSequenceConstant:
		return true
	}
	return errors.Is(err, nats.ErrNoResponders) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, errNoLeader)
}

// explain gives an error of the client or of a server its class. Whatever has broken a connection is worth another one, unless it is listed here.
func explain(err error) error {
	if _, done := errors.AsType[*broker.Error](err); done || err == nil {
		return err
	}
	fatal := func(hint string) error { return broker.NewError(sink.Fatal, hint, err) }
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case IsBadLogin(err):
		return fatal("check the login in sink.nats: credentials_file, nkey_file, username and password, or token")
	case errors.Is(err, nats.ErrPermissionViolation) && strings.Contains(err.Error(), "for Subscription"):
		return fatal("set sink.nats.inbox_prefix to a prefix that walferry's NATS user may subscribe to: docs/guides/nats.md lists what it needs")
	case errors.Is(err, nats.ErrPermissionViolation):
		return fatal("allow walferry's NATS user that subject: docs/guides/nats.md lists what it needs")
	case errors.Is(err, nats.ErrSecureConnWanted):
		return fatal("turn TLS on in the server, or use nats:// without sink.nats.tls")
	case untrusted:
		return fatal("check sink.nats.tls.ca_file, the host name and the validity of the server's certificate")
	case match.TLSAlert(err):
		return fatal("the server rejects the TLS handshake: it may require sink.nats.tls.cert_file, or a certificate from another CA")
	}
	switch code := Code(err); {
	case code == jetstream.JSErrCodeJetStreamNotEnabled, code == jetstream.JSErrCodeJetStreamNotEnabledForAccount: // also while a server starts or stops
		return broker.NewError(sink.Retry, "start nats-server with --jetstream, and enable JetStream for the account; "+
			"through a leaf node, set sink.nats.domain", err)
	case errors.Is(err, errUnanswered):
		return broker.NewError(sink.Retry, "JetStream must be enabled, and a majority of its servers must run: `nats server report jetstream` shows them. "+
			"Through a leaf node, sink.nats.domain must name their domain", err)
	case code == codeNoStorage, code == codeNoPeers:
		return fatal("give JetStream a higher max_file_store or more servers. For a new stream, you can also lower sink.nats.stream.max_bytes or sink.nats.replicas")
	case code == codeNoCluster:
		return fatal("leave out sink.nats.replicas, or connect to a cluster")
	case code == codeSealed:
		return fatal("a sealed stream never takes a message again: delete it, and run `walferry init`")
	case code == codeAccountFull, code == codeServerFull, code == codeNotStored:
		return broker.NewError(sink.Retry, "give the stream, the account or the server more room", err)
	case code == jetstream.JSErrCodeStreamMessageExceedsMaximum: // the next sink knows the new limit, and finds the event before it is sent
		return broker.NewError(sink.Retry, "raise max_msg_size of the stream", err)
	case code == 0, passes(err), code == jetstream.JSErrCodeStreamNotFound:
		return broker.NewError(sink.Retry, "check that nats-server runs, and that sink.nats.url leads to it", err)
	}
	return fatal("see the server's log, and `walferry doctor`")
}
