//go:build prometheus

package promotion

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestTheRunbookListsTheLostEvents(t *testing.T) {
	t.Parallel()
	for name, broker := range map[string]func(*site.Site) site.Broker{"kafka": brokers.Kafka, "nats": brokers.JetStream} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, broker)
			p := c.lead("--recover")
			want := c.loseTwoEvents(func() {})
			c.expectReport(p)
			c.Write("a3") // it has a position on the new timeline
			c.Expect("a1 b1 b2 a2 a3")

			page, err := os.ReadFile(repo.Path("docs/runbooks.md"))
			c.Check(err)
			script := regexp.MustCompile("(?s)## WalferryPromotionLostEvents.*?```sh\n(.*?)```").FindSubmatch(page)[1]
			position := regexp.MustCompile(`from position (\S+) on`).FindStringSubmatch(c.Do(0, "status"))[1]
			// Only walferry gets the signal, so that jq ends after its last line.
			cmd := exec.Command("bash", "-uc", `walferry() { echo $BASHPID >pid; exec "$BINARY" "$@"; }; `+string(script))
			cmd.Dir = c.Dir
			cmd.Env = append(os.Environ(), "BINARY="+site.Binary(t), "SITE_ADMIN=", "SINCE=2h", "POSITION="+position)
			listing := site.Launch(t, cmd, io.Discard)
			listing.AwaitOutput("all earlier events are shown")
			text, err := os.ReadFile(filepath.Join(c.Dir, "pid"))
			c.Check(err)
			pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
			c.Check(err)
			c.Check(syscall.Kill(pid, syscall.SIGINT))
			listing.Exit(0)
			if got := strings.Fields(listing.Stdout()); !slices.Equal(got, want) {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}
