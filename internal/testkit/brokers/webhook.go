package brokers

import (
	"crypto/tls"
	"log/slog"
	"net/http/httptest"
	"strings"

	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Endpoint is a receiver of webhooks on loopback. It implements site.Broker.
type Endpoint struct {
	receiver.Receiver
	Server  *httptest.Server
	URL     string // its path and query must appear in no output
	Options string // more keys of the endpoint, each after a comma
}

const plantedInURL = "pl4nted-in-url"

// NewEndpoint returns an Endpoint that lives as long as the test. With a configuration, it has TLS and HTTP/2.
func NewEndpoint(s *site.Site, secure *tls.Config) *Endpoint {
	e := &Endpoint{}
	e.Server = httptest.NewUnstartedServer(e)
	e.Server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	if secure != nil {
		e.Server.TLS, e.Server.EnableHTTP2 = secure, true
		e.Server.StartTLS()
	} else {
		e.Server.Start()
	}
	e.URL = e.Server.URL + "/" + plantedInURL + "?token=" + plantedInURL
	s.Env = append(s.Env, "WALFERRY_WEBHOOK_SECRET="+receiver.Secret)
	s.T.Cleanup(func() {
		e.Server.Close()
		if said := s.Said(); strings.Contains(said, plantedInURL) || strings.Contains(said, strings.TrimPrefix(receiver.Secret, "whsec_")) {
			s.T.Error("walferry has printed the secret, or the path or query of the URL")
		}
	})
	return e
}

// Webhook returns an Endpoint that also takes replays.
func Webhook(s *site.Site) site.Broker {
	e := NewEndpoint(s, nil)
	e.Options = ", topics: ['*', 'replay.*']"
	return e
}

// YAML returns the endpoint's section of a configuration.
func (e *Endpoint) YAML() string {
	return "{url: '" + e.URL + "', secret: " + receiver.Secret + e.Options + "}"
}

// Keys implements site.Broker.
func (e *Endpoint) Keys() site.Keys { return site.Keys{Sink: "webhook: " + e.YAML()} }

// Address implements site.Broker.
func (e *Endpoint) Address() string { return e.URL }

// Listen implements site.Broker.
func (*Endpoint) Listen() {}

// Messages implements site.Broker.
func (e *Endpoint) Messages() (all []site.Message) {
	for _, ev := range e.Events() {
		all = append(all, site.Message{Topic: ev.Topic, Key: string(ev.Key), Value: string(ev.Value), Headers: ev.Headers})
	}
	return all
}
