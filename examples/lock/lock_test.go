//go:build redis

package lock

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

func TestWithToken(t *testing.T) {
	if got := pausedHolder(t, func(token int64) int64 { return token }); got != "BA" {
		t.Errorf("got %q, want the letters of both services", got)
	}
}

func TestWithoutToken(t *testing.T) {
	if got := pausedHolder(t, func(int64) int64 { return 0 }); got != "A" {
		t.Errorf("got %q, want the damage: A overwrites the letter of B", got)
	}
}

// pausedHolder lets two services append a letter each. A stands still after its read, until its lease has ended and B is done.
func pausedHolder(t *testing.T, sent func(token int64) int64) string {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	client, document := startRedis(t), new(Document)
	add := func(letter string, pause func()) {
		err := ErrStale
		for errors.Is(err, ErrStale) {
			err = With(ctx, client, "document", time.Second, func(token int64) error {
				text, err := document.Read(sent(token))
				pause()
				if err != nil {
					return err
				}
				return document.Write(sent(token), text+letter)
			})
		}
		if err != nil {
			t.Error(err)
		}
	}
	add("A", sync.OnceFunc(func() { add("B", func() {}) }))
	return document.text
}

// startRedis does not wait for the server: With tries until it answers.
func startRedis(t *testing.T) *redis.Client {
	dir := t.TempDir()
	socket := filepath.Join(dir, "socket")
	server := exec.CommandContext(t.Context(), "redis-server", "--port", "0", "--unixsocket", socket, "--dir", dir, "--save", "")
	if err := server.Start(); err != nil {
		t.Fatalf("%v: install Redis (Debian: apt-get install redis-server)", err)
	}
	client := redis.NewClient(&redis.Options{Network: "unix", Addr: socket})
	t.Cleanup(func() { _ = errors.Join(client.Close(), server.Wait()) })
	return client
}
