//go:build browser

package oncall

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/chromium"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	screenshots = flag.String("screenshots", "", "a directory for an image of each page")
	images      = flag.String("images", "", "the directory for the pictures of the documentation")
)

// render opens the page of p in Chromium, lets its script refresh it, and returns the document.
func render(t *testing.T, p *site.Process, flags ...string) string {
	t.Helper()
	defaults := []string{"--virtual-time-budget=3000", "--window-size=1200,950"}
	return chromium.Render(t, "http://"+p.Admin+"/", append(defaults, flags...)...)
}

// browse renders the page of p. It must show all parts, and nothing green.
func browse(t *testing.T, p *site.Process, name string, parts ...string) {
	t.Helper()
	document := render(t, p, "--screenshot="+filepath.Join(cmp.Or(*screenshots, t.TempDir()), name+".png"))
	for _, part := range append(parts, `class="bad"`, "<title>(1) walferry</title>", `role="alert" hidden`) {
		if !strings.Contains(document, part) {
			t.Errorf("%s: the page does not show %q:\n%s", name, part, document)
		}
	}
	for _, part := range []string{`class="good"`, secret, "<form", "<button"} {
		if strings.Contains(document, part) {
			t.Errorf("%s: the page has %q", name, part)
		}
	}
}

func TestAFrozenWalsenderInABrowser(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	leader, standby := s.lead(), s.Run()
	standby.AwaitState("standby")
	pid := s.walsender()
	s.freeze(pid)
	s.write("order")
	written := time.Now()
	awaitText(t, leader, "/status", `"side":"old_walsender"`, `"state":"standby"`)
	cure := fmt.Sprintf("<code>SELECT pg_catalog.pg_terminate_backend(%d)</code>", pid)
	browse(t, leader, "own-walsender", "Stalled: events wait", "session that has ended", cure)
	awaitText(t, standby, "/", "session that has ended")
	browse(t, standby, "standby", "Stalled: events wait", fmt.Sprint("figures are those of pid ", leader.PID()), cure)
	for _, p := range []*site.Process{leader, standby} {
		if want, got := time.Since(written).Seconds(), statusOf(p).Behind; got < want {
			t.Errorf("got %.1f seconds behind, want at least %.1f", got, want)
		}
	}
}

func TestAFillingSlotInABrowser(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	p := s.lead()
	_, pid := s.begin()
	s.fill(57)
	awaitText(t, p, "/status", `"held_back_by"`, `"left_seconds"`)
	browse(t, p, "filling", "The slot is close to its limit", "89 % of the limit of 64 MiB", "at this rate", `<line class="limit"`, "57 MiB kept",
		"<code>SELECT pg_catalog.pg_terminate_backend("+pid+")</code>", "<td>"+s.Name+".order</td><td>1</td>", "0 open")
}

// With -images, this test takes the pictures of the README.
func TestAHealthyDeploymentInABrowser(t *testing.T) {
	t.Parallel()
	pg := limited(t)
	s := &scene{Site: site.On(t, pg)}
	s.Exec("CREATE DATABASE shop")
	s.DSN = pg.DSN("shop")
	keys := brokers.Kafka(s.Site).Keys()
	s.Configure(fmt.Sprintf(`%s
checkpoint: {%s}
databases:
  - {name: shop, dsn: '$DSN', slot: shop, publication: p, audit: true, retain: {max_bytes: 16MiB},
     outbox: [{table: outbox, time_column: created_at}]}`, keys.Top, keys.Checkpoint))
	s.Do(0, "init")
	leader := s.Run()
	awaitText(t, leader, "/readyz", "shop ready role=leader")
	s.Run()
	s.Load(site.InsertOutbox, 40)
	awaitText(t, leader, "/", "Flowing", "<td>standby</td>")
	site.Await(t, "a green page", func() error {
		document := render(t, leader)
		isGreen := strings.Contains(document, `class="good"`) && !strings.Contains(document, `class="bad"`)
		if !isGreen {
			return errors.New("the page is not green")
		}
		return nil
	})
	if *images != "" {
		<-time.After(time.Minute) // for the charts
		awaitText(t, leader, "/", "verified up to")
		for scheme, name := range []string{"healthy-dark.png", "healthy.png"} {
			render(t, leader, "--window-size=1200,640", "--screenshot="+filepath.Join(*images, name), fmt.Sprint("--blink-settings=preferredColorScheme=", scheme))
		}
	}
}

// With -images, this test takes the picture of the manual.
func TestADeploymentInABrowser(t *testing.T) {
	t.Parallel()
	pg := limited(t)
	s := &scene{Site: site.On(t, pg)}
	s.Exec("CREATE DATABASE shop")
	s.Exec("CREATE DATABASE billing")
	s.DSN = pg.DSN("shop")
	billing := &scene{Site: &site.Site{T: t, DSN: pg.DSN("billing")}}
	file := fmt.Sprintf(`sink: {%s}
databases:
  - {name: shop, dsn: '$DSN', slot: shop, publication: p, audit: true, retain: {max_bytes: 16MiB},
     outbox: [{table: outbox, time_column: created_at, on_poison: dead_letter}]}
  - {name: billing, dsn: '%s', slot: billing, publication: p, outbox: [{table: outbox}]}`, brokers.JetStream(s.Site).Keys().Sink, billing.DSN)
	s.Configure(file)
	s.Do(0, "init")
	leader := s.Run()
	awaitText(t, leader, "/readyz", "shop ready role=leader", "billing ready role=leader")
	standby := s.Run()
	load := s.Load(site.InsertOutbox, 40)
	billing.Load(site.InsertOutbox, 10)
	s.write("order line")
	site.Await(t, "a second row", func() error {
		if s.Query("SELECT count(*) FROM outbox") == "1" {
			return errors.New("the load has not begun")
		}
		return nil
	})
	awaitText(t, leader, "/", "Oldest open dead letters", "<td>standby</td>")
	if *images != "" {
		<-time.After(25 * time.Second) // for the charts
	}
	billing.write("credit note")
	awaitText(t, leader, "/", "Halted until somebody acts")
	if *images != "" {
		<-time.After(15 * time.Second)
		awaitText(t, leader, "/", "verified up to")
		render(t, leader, "--window-size=1200,1540", "--screenshot="+filepath.Join(*images, "status.png"), "--blink-settings=preferredColorScheme=1")
	}

	// An audit cannot judge a minute that gets rows meanwhile. Its result is steady once it has verified the last row.
	load.Stop()
	rows, err := strconv.ParseInt(s.Query("SELECT count(*) FROM outbox"), 10, 64)
	s.Check(err)
	verified := "(" + humanize.Comma(rows) + " rows)"

	s.Configure(file + "\nmistake: 1")
	leader.Reload("failed")
	parts := []string{
		fmt.Sprint("the last reload of pid ", leader.PID()), "mistake", "an instance needs a reload", fmt.Sprint("figures are those of pid ", leader.PID()),
		"admin " + leader.Admin, "admin " + standby.Admin, "/shop → NATS", "WAL for replays", "verified up to", verified, "Halted until somebody acts",
		"Oldest open dead letters", s.Query("SELECT id FROM outbox WHERE aggregatetype = 'order line'"),
	}
	awaitText(t, standby, "/", parts...)
	browse(t, standby, "deployment", parts...)
}
