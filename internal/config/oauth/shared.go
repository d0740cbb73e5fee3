package oauth

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/config"
)

// askEvery is the least time between two requests for a token, unless the last one has expired.
const askEvery = 2 * time.Second

// Shared keeps a token for many requests. A Source suits connections, which need a token with much of its lifetime left. A request can use
// one until it expires, so none waits while the next is fetched. It is safe for concurrent use.
type Shared struct {
	source *Source

	mu       sync.Mutex
	token    string
	expiry   time.Time     // zero if unknown
	renew    time.Time     // from when on a new token is wanted; zero: only after a rejection
	err      error         // of the last request for a token
	answered time.Time     // when that ended
	fetching chan struct{} // not nil during such a request; it is closed at its end
}

// Share returns a Shared for the settings at the YAML path key.
func Share(o config.OAuth, key string) *Shared { return &Shared{source: &Source{OAuth: o, Key: key}} }

// Token returns the present token. It waits only if there is none that has not expired.
func (s *Shared) Token(ctx context.Context) (string, error) {
	if s.source.TokenFile != "" {
		return s.source.Token(ctx)
	}
	for {
		token, fetching, err := s.look(ctx)
		if fetching == nil {
			return token, err
		}
		select {
		case <-fetching:
		case <-ctx.Done():
			return "", fmt.Errorf("%s.token_url %w: timeout", s.source.Key, ErrNoToken)
		}
	}
}

// look starts a request for a token if that is due. It returns a usable token, a request to wait for, or the last error.
func (s *Shared) look(ctx context.Context) (token string, fetching chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	usable := s.token != "" && (s.expiry.IsZero() || now.Before(s.expiry))
	wanted := !usable || !s.renew.IsZero() && !now.Before(s.renew)
	allowed := now.Sub(s.answered) >= askEvery || !usable && s.err == nil
	if wanted && allowed && s.fetching == nil {
		s.fetching = make(chan struct{})
		go s.fetch(context.WithoutCancel(ctx)) // other requests need it too; its HTTP client has a timeout
	}
	if usable {
		return s.token, nil, nil
	}
	return "", s.fetching, s.err
}

func (s *Shared) fetch(ctx context.Context) {
	t, err := s.source.requestUnlessBusy(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.fetching)
	s.fetching = nil
	s.answered = time.Now()
	s.err = err
	if err != nil {
		return
	}
	s.token = t.AccessToken
	s.expiry = time.Time{}
	s.renew = time.Time{}
	if lifetime := time.Until(expiry(t)); lifetime >= time.Second/2 { // a token that seems to be over at once comes from another clock
		s.expiry = s.answered.Add(lifetime)
		s.renew = s.answered.Add(lifetime / 2)
	}
}

// Rejected asks for a new token, because a server has not accepted this one. It stays in use until then, as the answer may have another cause.
func (s *Shared) Rejected(ctx context.Context, token string) {
	s.mu.Lock()
	if token == s.token {
		s.renew = time.Now()
	}
	s.mu.Unlock()
	if s.source.TokenFile == "" {
		_, _, _ = s.look(ctx) // it starts the request
	}
}
