package pg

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
func (t Target) Look(ctx context.Context) Answers {
	return slices.Concat(wait.Each(hosts(t.ConnConfig), func(host string) Answers { return t.Only(host).lookAtOne(ctx) })...)
}

// lookAtOne is Look for a DSN with one host.
func (t Target) lookAtOne(ctx context.Context) Answers {
	cfg := t.ConnConfig
	return wait.Each(addresses(ctx, cfg), func(ip string) Answer {
		one := cfg.Copy()
		if ip != "" {
			one.LookupFunc = func(context.Context, string) ([]string, error) { return []string{ip}, nil }
		}
		a := Answer{Host: hosts(cfg)[0]}
		a.Err = t.Optional(ctx, func(using context.Context) error {
			a = t.client.ask(using, one)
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
func (c *Choice) Ask(ctx context.Context, t Target, first string) *Inquiry {
	all := hosts(withFirst(t.ConnConfig, first))
	q := &Inquiry{answers: make(Answers, len(all))}
	for i, host := range all {
		arrived := make(chan struct{})
		q.arrived = append(q.arrived, arrived)
		go func() {
			defer close(arrived)
			q.answers[i] = c.recall(t.client.ask(ctx, only(t.ConnConfig, host)))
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
