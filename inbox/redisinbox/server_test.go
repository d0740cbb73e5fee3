//go:build redis

package redisinbox_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/walferry/walferry/inbox/redisinbox"
)

// client is connected to a real server, which TestMain starts.
var client *redis.Client

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "redisinbox")
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	socket := filepath.Join(dir, "socket")
	server := exec.Command("redis-server", "--port", "0", "--unixsocket", socket, "--dir", dir, "--save", "")
	if err := server.Start(); err != nil {
		log.Panicf("%v: install Redis (Debian: apt-get install redis-server)", err)
	}
	defer func() { _ = errors.Join(server.Process.Kill(), server.Wait()) }()
	client = redis.NewClient(&redis.Options{Network: "unix", Addr: socket})
	await("Redis answers", func() bool { return client.Ping(context.Background()).Err() == nil })
	m.Run()
}

func await(what string, reached func() bool) {
	for deadline := time.Now().Add(time.Minute); !reached(); <-time.After(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			log.Panic("not reached: ", what)
		}
	}
}

func mustBe(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// An event comes twice, and one e-mail is sent.
func ExampleInbox_Handle() {
	ctx, events := context.Background(), redisinbox.Inbox{Client: client}
	if err := events.Check(ctx); err != nil {
		log.Fatal(err)
	}
	for range 2 {
		fmt.Println(events.Handle(ctx, "mail", "0199c2b0-7c2e-7000-8000-000000000001", func(context.Context) error {
			fmt.Println("send the e-mail")
			return nil
		}))
	}
	// Output:
	// send the e-mail
	// true <nil>
	// false <nil>
}

// Of many handlers that get an event at the same time, one runs.
func TestOneClaimWins(t *testing.T) {
	var calls atomic.Int64
	var wg sync.WaitGroup
	for i := range 1000 {
		wg.Go(func() {
			_, err := redisinbox.Inbox{Client: client}.Handle(t.Context(), t.Name(), fmt.Sprint(i/10), func(context.Context) error { calls.Add(1); return nil })
			if err != nil && !errors.Is(err, redisinbox.ErrClaimed) {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if calls.Load() != 100 {
		t.Errorf("%d calls for 100 events", calls.Load())
	}
	if left := client.TTL(t.Context(), "inbox:"+t.Name()+":0").Val(); left < 14*24*time.Hour {
		t.Errorf("an event is remembered for %s, want more than 14 days", left)
	}
}

// Two tables have the ID 1. The IDs 2 and 3 were stored without their hash.
func TestSerialIDs(t *testing.T) {
	const order, payment = "#h0123456789abcdef", "#hfedcba9876543210"
	client.Set(t.Context(), "inbox:"+t.Name()+`:"3"`, "done", 0)
	for _, c := range []struct {
		id    string
		fresh bool
	}{
		{"1" + order, true},
		{"1" + payment, true},
		{"1" + order, false},
		{`"1"` + payment, false},
		{"2", true},
		{"2" + order, false},
		{`"2"` + order, false},
		{`"3"` + order, false},

		// Tenants: the first event was stored without its table.
		{"1#h1111111111111111#w" + order[2:], false},
		{"4#h1111111111111111#w" + order[2:], true},
		{"4#h2222222222222222#w" + order[2:], true},
		{"4#h1111111111111111#w" + order[2:], false},
	} {
		fresh, err := redisinbox.Inbox{Client: client}.Handle(t.Context(), t.Name(), c.id, func(context.Context) error { return nil })
		if err != nil || fresh != c.fresh {
			t.Errorf("%s: new %v, %v; want %v", c.id, fresh, err, c.fresh)
		}
	}
}

// A handler whose claim has expired cannot change the claim of its successor.
func TestAnExpiredClaim(t *testing.T) {
	ctx, events := t.Context(), redisinbox.Inbox{Client: client}
	old, err := redisinbox.Inbox{Client: client, Lease: 50 * time.Millisecond}.Claim(ctx, t.Name(), "1")
	mustBe(t, "the first claim", err, nil)
	var next *redisinbox.Claim
	await("the claim expires", func() bool { next, err = events.Claim(ctx, t.Name(), "1"); return err == nil })
	mustBe(t, "renew the old claim", old.Renew(ctx), redisinbox.ErrLost)
	mustBe(t, "complete the old claim", old.Complete(ctx), redisinbox.ErrLost)
	mustBe(t, "release the old claim", old.Release(ctx), nil)
	_, err = events.Claim(ctx, t.Name(), "1")
	mustBe(t, "a third claim", err, redisinbox.ErrClaimed)
	mustBe(t, "complete twice, then release", errors.Join(next.Complete(ctx), next.Complete(ctx), next.Release(ctx)), nil)
	_, err = events.Claim(ctx, t.Name(), "1")
	mustBe(t, "a claim after that", err, redisinbox.ErrDuplicate)
}

// A slow handler keeps its claim, and learns when another one has taken it.
func TestASlowHandler(t *testing.T) {
	events := redisinbox.Inbox{Client: client, Lease: time.Second}
	_, err := events.Handle(t.Context(), t.Name(), "1", func(ctx context.Context) error {
		<-time.After(2 * events.Lease)
		_, err := events.Claim(ctx, t.Name(), "1")
		mustBe(t, "a claim after two leases", err, redisinbox.ErrClaimed)
		client.Set(ctx, "inbox:"+t.Name()+":1", "the token of another handler", time.Minute)
		<-ctx.Done()
		return context.Cause(ctx)
	})
	mustBe(t, "Handle", err, redisinbox.ErrLost)
}

// An event that failed is not remembered, even if its context has ended.
func TestAFailureReleases(t *testing.T) {
	events := redisinbox.Inbox{Client: client}
	ctx, cancel := context.WithCancel(t.Context())
	_, err := events.Handle(ctx, t.Name(), "1", func(ctx context.Context) error { cancel(); return ctx.Err() })
	mustBe(t, "Handle", err, context.Canceled)
	_, err = events.Claim(t.Context(), t.Name(), "1")
	mustBe(t, "the next claim", err, nil)
}

// If Redis has lost a claim and nobody has taken the event, the work need not be repeated.
func TestCompleteAfterTheClaimIsGone(t *testing.T) {
	for _, want := range []bool{true, false} {
		fresh, err := redisinbox.Inbox{Client: client}.Handle(t.Context(), t.Name(), "1", func(ctx context.Context) error { return client.FlushAll(ctx).Err() })
		if fresh != want || err != nil {
			t.Errorf("got %t, %v, want %t", fresh, err, want)
		}
	}
}

func TestCheckFindsEviction(t *testing.T) {
	for _, policy := range []string{"allkeys-lru", "volatile-ttl", "noeviction"} {
		mustBe(t, "set the policy", client.ConfigSet(t.Context(), "maxmemory-policy", policy).Err(), nil)
		for _, limit := range []string{"1gb", "0"} {
			mustBe(t, "set the limit", client.ConfigSet(t.Context(), "maxmemory", limit).Err(), nil)
			if err := (redisinbox.Inbox{Client: client}).Check(t.Context()); (err == nil) != (policy == "noeviction" || limit == "0") {
				t.Errorf("%s with maxmemory %s: %v", policy, limit, err)
			}
		}
	}
}

// Key and value are as every release has written them. If they changed, an upgrade would handle events again.
func TestKeysOfReleasesAreRead(t *testing.T) {
	for id, stored := range map[string]struct {
		value string
		want  error
	}{"1": {"done", redisinbox.ErrDuplicate}, "2": {"the token of a claim", redisinbox.ErrClaimed}} {
		if err := client.Set(t.Context(), "inbox:released:"+id, stored.value, time.Hour).Err(); err != nil {
			t.Fatal(err)
		}
		if _, err := (redisinbox.Inbox{Client: client}).Claim(t.Context(), "released", id); !errors.Is(err, stored.want) {
			t.Errorf("%s: got %v, want %v", stored.value, err, stored.want)
		}
	}
}

func TestAPanicReleases(t *testing.T) {
	events := redisinbox.Inbox{Client: client}
	for id, leave := range map[string]func(){"panic": func() { panic("once") }, "exit": runtime.Goexit} {
		var first sync.WaitGroup
		first.Go(func() {
			defer func() { _ = recover() }()
			_, err := events.Handle(t.Context(), t.Name(), id, func(context.Context) error { leave(); return nil })
			t.Errorf("%s: Handle has returned %v", id, err)
		})
		first.Wait()
		if fresh, err := events.Handle(t.Context(), t.Name(), id, func(context.Context) error { return nil }); !fresh || err != nil {
			t.Errorf("after %s: new %v, %v; want the second attempt to succeed", id, fresh, err)
		}
	}
}

// The claim of a process that has died, and a Redis that is away, are not the fault of the event.
func TestWhatCostsNoAttempt(t *testing.T) {
	_, err := redisinbox.Inbox{Client: client}.Claim(t.Context(), t.Name(), "1")
	mustBe(t, "the first claim", err, nil)
	away := redis.NewClient(&redis.Options{Network: "unix", Addr: filepath.Join(t.TempDir(), "none"), MaxRetries: -1})
	defer away.Close()
	for _, c := range []*redis.Client{client, away} {
		_, err := redisinbox.Inbox{Client: c}.Handle(t.Context(), t.Name(), "1", nil)
		var outage interface{ Unavailable() bool }
		if !errors.As(err, &outage) || !outage.Unavailable() {
			t.Errorf("got %v, want it to be unavailable", err)
		}
	}
}

func TestWrappedIDs(t *testing.T) {
	const stored = `{"schema":{"type":"string","optional":false},"payload":"old"}`
	mustBe(t, "SET", client.Set(t.Context(), "inbox:wrapped:"+stored, "done", time.Hour).Err(), nil)
	for i, id := range []string{`{"schema":{"type":"string","default":"0"},"payload":"a"}`, `{"schema":{"type":"string"},"payload":"a"}`, `"a"`, "a", stored} {
		fresh, err := redisinbox.Inbox{Client: client}.Handle(t.Context(), "wrapped", id, func(context.Context) error { return nil })
		if err != nil || fresh != (i == 0) {
			t.Errorf("%s: new %v, %v; want only the first to be new", id, fresh, err)
		}
	}
}
