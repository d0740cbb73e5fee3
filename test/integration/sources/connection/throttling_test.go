package connection

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/world"
)

// A kafka.t3.small takes four logins a second.
func TestCommandsWaitForALimitOnLogins(t *testing.T) {
	world.Parallel(t)
	k, account := onAWSWith(t, 3)
	var (
		mu        sync.Mutex
		second    time.Time
		logins    int
		throttled atomic.Int64
	)
	account.throttles.Store(new(func() bool {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(second) >= time.Second {
			second, logins = time.Now(), 0
		}
		logins++
		if logins > 4 {
			throttled.Add(1)
		}
		return logins > 4
	}))
	k.Ends("init", 0)
	k.Insert("k", "1")
	k.CatchUp()
	k.Ends("doctor", 0)
	k.Ends("status", 0)
	k.Ends("dlq list", 0)
	k.Ends("find --key k", 0)
	k.AwaitValues("1")
	if throttled.Load() == 0 {
		t.Error("no login was throttled: this test shows nothing")
	}
}

// Each login of a command is throttled in turn, because the clients and their requests differ.
func TestAnyLoginMayBeThrottled(t *testing.T) {
	t.Parallel()
	for name, command := range map[string]func(k *world.StandIn){
		"init":   func(k *world.StandIn) { k.Ends("init", 0) },
		"run":    func(k *world.StandIn) { k.Insert("k", "1"); k.CatchUp() },
		"doctor": func(k *world.StandIn) { k.Ends("doctor", 0) },
	} {
		t.Run(name, func(t *testing.T) {
			world.Parallel(t)
			k, account := onAWSWith(t, 3)
			k.Ends("init", 0)
			for throttled, reached := int64(1), true; reached; throttled++ {
				var logins atomic.Int64
				account.throttles.Store(new(func() bool { return logins.Add(1) == throttled }))
				command(k)
				reached = logins.Load() >= throttled
			}
		})
	}
}

// reconcile waits for the bridge, so one runs. Its logins count too.
func TestReconcileEndsIfEverySecondLoginIsThrottled(t *testing.T) {
	world.Parallel(t)
	k, account := onAWSWith(t, 3)
	k.Ends("init", 0)
	run := k.Cli("run")
	k.Insert("k", "1")
	k.AwaitValues("1")
	var logins atomic.Int64
	account.throttles.Store(new(func() bool { return logins.Add(1)%2 == 1 }))
	k.Insert("k", "2")
	k.Ends("reconcile", 0)
	k.AwaitValues("1 2")
	account.throttles.Store(nil)
	run.Terminate()
}

// doctor asks each broker itself, and kgo repeats such a request only once.
func TestDoctorWaitsForSeveralThrottledLogins(t *testing.T) {
	world.Parallel(t)
	k, account := onAWS(t)
	k.Ends("init", 0)
	var logins atomic.Int64
	account.throttles.Store(new(func() bool { return logins.Add(1) <= 6 }))
	k.MustNotSay(k.Ends("doctor", 0), "Too many connects")
}

func TestLastingThrottlingIsNotBlamedOnThePolicy(t *testing.T) {
	world.Parallel(t)
	k, account := onAWS(t)
	account.throttles.Store(new(func() bool { return true }))
	k.MustNotSay(k.Ends("init", 1, "Too many connects", "MSK limits new connections"), "kafka-cluster:Connect")
}
