package main

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// sameRequest is how long after the first stop signal further signals are ignored. Some supervisors signal both a process and its process group.
const sameRequest = time.Second

// untilSignalled returns a context that ends with the first SIGTERM or SIGINT. A later signal kills the process, which loses no event.
func untilSignalled(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		var first time.Time
		for s := range signals {
			if first.IsZero() {
				first = time.Now()
				cancel()
			} else if time.Since(first) > sameRequest {
				if isTerminal(os.Stderr) {
					printf(os.Stderr, eraseLine)
				}
				printf(os.Stderr, "walferry: killed by a second signal; the next start publishes again what was not confirmed\n")
				signal.Reset(s)
				_ = syscall.Kill(os.Getpid(), s.(syscall.Signal)) // signalling our own process cannot fail
			}
		}
	}()
	return ctx, sync.OnceFunc(func() {
		signal.Stop(signals) // after Stop nothing is sent on the channel, so it is safe to close
		close(signals)
		cancel()
	})
}

// within returns a context that ends with the first SIGTERM or SIGINT, or after timeout. A timeout of 0 means no limit.
func within(cmd *command, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, stop := untilSignalled(cmd.Context())
	ctx, cancel := withLimit(ctx, timeout)
	return ctx, func() { cancel(); stop() }
}

// withLimit is context.WithTimeout, except that a timeout of 0 means no limit.
func withLimit(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, timeout)
}
