package pg

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// LookEvery is the time between two looks of a running walferry.
const LookEvery = time.Minute

// addresses returns the IP addresses of the first host if it has several. Otherwise it returns one empty string.
func addresses(ctx context.Context, cfg *pgx.ConnConfig) []string {
	if network, _ := pgconn.NetworkAddress(cfg.Host, cfg.Port); network == "tcp" {
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		if all, _ := cfg.LookupFunc(ctx, cfg.Host); len(all) > 1 { // the connection reports an error
			return all
		}
	}
	return []string{""}
}

// LookKey is equal for two DSNs that have the same hosts, and accept the same servers.
func LookKey(cfg *pgx.ConnConfig) string {
	return fmt.Sprintf("%s %p", listKey(cfg), cfg.ValidateConnect)
}

// Inquiry is a question to all hosts of a DSN, whose answers arrive one by one.
type Inquiry struct {
	answers Answers
	arrived []chan struct{}
}

// First waits for the first answer that meets a condition. It does not wait for later hosts.
func (q *Inquiry) First(meets func(Answer) bool) (a Answer, found bool) {
	for i, arrived := range q.arrived {
		<-arrived
		if meets(q.answers[i]) {
			return q.answers[i], true
		}
	}
	return Answer{}, false
}

// All waits for all answers.
func (q *Inquiry) All() Answers {
	for _, arrived := range q.arrived {
		<-arrived
	}
	return q.answers
}

// EndsSoon reports whether all answers arrive within a moment.
func (q *Inquiry) EndsSoon() bool {
	late := time.After(probeAfter)
	for _, arrived := range q.arrived {
		select {
		case <-arrived:
		case <-late:
			return false
		}
	}
	return true
}
