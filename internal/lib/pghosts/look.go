package pghosts

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/wait"
)

// LookEvery is the time between two looks of a running walferry.
const LookEvery = time.Minute

// Look asks each address of each host on a new connection, which gives way to necessary ones.
func Look(ctx context.Context, cfg *pgx.ConnConfig) Answers {
	return slices.Concat(wait.Each(hosts(cfg), func(host string) Answers { return lookAt(ctx, Only(cfg, host)) })...)
}

// lookAt is Look for a DSN with one host.
func lookAt(ctx context.Context, cfg *pgx.ConnConfig) Answers {
	return wait.Each(addresses(ctx, cfg), func(ip string) Answer {
		one := cfg.Copy()
		if ip != "" {
			one.LookupFunc = func(context.Context, string) ([]string, error) { return []string{ip}, nil }
		}
		a := Answer{Host: hosts(cfg)[0]}
		a.Err = Optional(ctx, one, func(using context.Context) error {
			a = ask(using, one)
			if gaveWay := using.Err() != nil && ctx.Err() == nil; a.Err != nil && gaveWay {
				return errNoRoom
			}
			return a.Err
		})
		a.ip = ip
		return a
	})
}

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

// Ask begins to ask all hosts. The answers are in the order of the DSN, except that the host first leads, if the DSN has it.
// They have passed Recall.
func (c *Choice) Ask(ctx context.Context, cfg *pgx.ConnConfig, first string) *Inquiry {
	all := hosts(withFirst(cfg, first))
	q := &Inquiry{answers: make(Answers, len(all))}
	for i, host := range all {
		arrived := make(chan struct{})
		q.arrived = append(q.arrived, arrived)
		go func() {
			defer close(arrived)
			q.answers[i] = c.recall(ask(ctx, Only(cfg, host)))
		}()
	}
	return q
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
