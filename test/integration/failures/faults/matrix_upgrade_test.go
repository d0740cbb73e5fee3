//go:build faults

package faults

import (
	"fmt"
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// chosenReleases returns the releases that RELEASES names, the oldest first.
func chosenReleases(t *testing.T) []string {
	t.Helper()
	releases := []string{
		"4f91ac5", "53e50a4", "9855163", "5ef01bc9", "360d06b3", "0af8acb7", "72e1db4f", "143742aa",
		"5a1ea29a", "da4b2144", "bcf1323e",
	}
	switch choice := os.Getenv("RELEASES"); choice {
	case "", "all":
		return releases
	case "latest":
		return releases[len(releases)-1:]
	default:
		t.Fatalf("RELEASES is %q, want all or latest", choice)
		return nil
	}
}

// upgrade starts from each chosen release.
func upgrade(f *faultRun) {
	for _, release := range chosenReleases(f.T) {
		f.Logf("from %s", release)
		upgradeFrom(f, site.Release(f.T, release))
	}
}

// upgradeFrom replaces the former version by this one and the other way round, while the next process waits as a standby: with
// SIGTERM and with kill -9. No configuration changes and no flag is given.
func upgradeFrom(f *faultRun, old string) {
	now := site.Binary(f.T)
	w := world.Bare(f.T, world.Newest(f.T), "", nil)
	config := w.ConfigFile("")
	world.Start(f.T, old, "init", "--config", config).Exit(0)
	l := f.load(w)

	leader := world.Start(f.T, old, "run", "--config", config)
	leader.AwaitStreaming()
	for _, next := range []struct {
		version string
		end     func(*world.Command)
	}{
		{now, (*world.Command).Terminate},
		{old, (*world.Command).Terminate},
		{now, (*world.Command).Kill},
		{old, (*world.Command).Kill},
		{now, (*world.Command).Terminate},
	} {
		standby := world.Start(f.T, next.version, "run", "--config", config)
		world.Await(f.T, "a standby", func() error {
			if len(standby.LogLines(waiting)) == 0 {
				return fmt.Errorf("its log is\n%s", standby.Stderr())
			}
			return nil
		})
		l.More(200 + f.random.IntN(200))
		next.end(leader)
		standby.AwaitStreaming()
		leader = standby
	}
	f.verify(l)
	leader.Terminate()
}
