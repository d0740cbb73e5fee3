//go:build browser

package cluster

import (
	"cmp"
	"flag"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/chromium"
)

var screenshots = flag.String("screenshots", "", "a directory for an image of the page")

func TestFiftyDatabasesInABrowser(t *testing.T) {
	d := deploy(t, largePostgres(t), 50, brokers.JetStream)
	d.configure("postgres", fromWAL)
	d.Do(0, "init")
	leader := d.lead()
	halted := d.databases[36]
	halt(halted, leader)
	awaitCount(leader, "/", `class="good"`, 49)

	image := filepath.Join(cmp.Or(*screenshots, t.TempDir()), "fifty.png")
	document := chromium.Render(t, "http://"+leader.Admin+"/", "--virtual-time-budget=3000", "--window-size=1200,1500", "--screenshot="+image)
	for _, part := range []string{"<title>(1) walferry</title>", "1 of 50 databases needs attention", `role="alert" hidden`} {
		expectCount(t, document, part, 1)
	}
	cards := regexp.MustCompile(cardPattern).FindAllStringSubmatch(document, -1)
	if len(cards) != 50 || cards[0][1] != halted.Name {
		t.Errorf("got the cards %v, want 50, and %s first", cards, halted.Name)
	}
}
