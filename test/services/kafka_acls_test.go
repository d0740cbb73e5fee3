package services

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
)

// testACLsOfConsumers shows that the ACLs in docs/guides/go.md are enough, and that each of them is needed.
func testACLsOfConsumers(t *testing.T, k *guardedKafka) {
	t.Parallel()
	reader := []string{"READ group $", "READ topic $"}
	letters := slices.Concat(reader, []string{"WRITE topic $.dead", "READ topic $.replay"})
	retries := slices.Concat(reader, []string{"READ topic $.retry.1", "WRITE topic $.retry.1"})
	replay := []string{"READ topic $.dead", "WRITE topic $.dead", "READ group $.replay", "WRITE topic $.replay", "CREATE topic $.replay"}
	each := func(name string, acls, varied []string, try func(*tenant) error) {
		k.run(t, name, func(u *tenant) {
			u.allow(acls...)
			must(u.t, try(u))
		})
		for _, missing := range varied {
			k.run(t, name+" without "+missing, func(u *tenant) {
				u.allow(slices.DeleteFunc(slices.Clone(acls), func(acl string) bool { return acl == missing })...)
				err := try(u)
				u.t.Log(err)
				says(u.t, err, "AUTHORIZATION_FAILED")
			})
		}
	}
	each("plain", reader, reader, func(u *tenant) error {
		u.send("k", "1", nil)
		return u.handleAfter(0, consume.Config{})
	})
	each("RetryDelays", retries, retries[len(reader):], func(u *tenant) error {
		u.createKnown(u.name+".retry.1", nil)
		u.send("k", "1", nil)
		return u.handleAfter(1, consume.Config{RetryDelays: []time.Duration{0}})
	})
	each("DeadLetters", letters, letters[len(reader):], func(u *tenant) error {
		u.createKnown(u.name+".dead", nil)
		u.createKnown(u.name+".replay", nil)
		u.writeLetters(u.name+".replay", u.name, 1)
		return u.handleAfter(1, consume.Config{Attempts: 1, DeadLetters: u.name + ".dead"})
	})
	each("dlq list", replay[:1], replay[:1], func(u *tenant) error {
		u.createKnown(u.name+".dead", nil)
		u.writeLetters(u.name+".dead", u.name, 1)
		return u.dlqError("list", u.name+".dead")
	})
	each("dlq replay", replay, replay, func(u *tenant) error {
		u.createKnown(u.name+".dead", nil)
		u.writeLetters(u.name+".dead", u.name, 1)
		return u.dlqError("replay", u.name+".dead", "--group", u.name)
	})
	k.run(t, "dlq replay is completed with WRITE", func(u *tenant) {
		u.createKnown(u.name+".dead", nil)
		u.writeLetters(u.name+".dead", u.name, 3)
		u.allow("READ topic $.dead", "READ group $.replay", "WRITE topic $.replay", "CREATE topic $.replay")
		args := []string{"replay", u.name + ".dead", "--group", u.name}
		says(u.t, u.dlqError(args...), "run the command again")
		u.allow("WRITE topic $.dead")
		must(u.t, u.dlqError(args...))
		u.expireReplayOffsets(u.name)
		must(u.t, u.dlqError(args...))
		equal(u.t, "replayed letters", u.end(u.name+".replay"), 3)
	})
}

func (u *tenant) dlqError(args ...string) error {
	u.t.Helper()
	if code, output := u.dlq(args...); code != 0 {
		return errors.New(output)
	}
	return nil
}

// handleAfter runs a consumer of the user, whose handler fails so many times. It returns nil when that consumer is ready,
// and has finished a record of each topic that has one. Otherwise it returns the first refusal.
func (u *tenant) handleAfter(failures int32, cfg consume.Config) error {
	u.t.Helper()
	log := new(logbook)
	cfg.Log = log.logger()
	cfg.CommitInterval = 10 * time.Millisecond
	var calls atomic.Int32
	m := u.start(cfg, func(context.Context, *kgo.Record) error {
		if calls.Add(1) <= failures {
			return errors.New("a bug")
		}
		return nil
	}, u.login()...)
	last := u.name
	switch {
	case cfg.DeadLetters != "":
		last += ".replay"
	case cfg.RetryDelays != nil:
		last += ".retry.1"
	}
	var refusal error
	eventually(u.t, "the record is finished or refused", func() bool {
		if len(m.result) > 0 {
			return true
		}
		if strings.Contains(log.String(), "AUTHORIZATION_FAILED") {
			refusal = errors.New(log.String())
			return true
		}
		committed, _ := u.offsets().Lookup(last, 0)
		return committed.At == 1 && m.Ready() == nil
	})
	m.cancel()
	return errors.Join(<-m.result, refusal)
}
