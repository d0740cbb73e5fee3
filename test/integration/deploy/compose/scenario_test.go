// Package compose_test runs the demo of docker-compose.yml, and compares what its shop commits with what its consumers get. One scenario runs
// in a Docker engine (`make compose`), and without one, with the commands of the containers as processes.
package compose_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/demo"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

var root = repo.Path(".")

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// project is what the scenario needs of Compose. Its methods end the test if they fail.
type project interface {
	// up starts the services that do not run.
	up()
	// stop stops these services, or all.
	stop(services ...string)
	// logs returns what a service has printed, also before a restart.
	logs(service string) string
	// walferry runs a command in the container of a service, and returns its output. The exit code must be 0.
	walferry(service string, args ...string) string
	// query returns the only value of a query in the shop's database.
	query(sql string) string
}

// scenario is a run of the demo with some profiles.
type scenario struct {
	*testing.T
	project
	suffixes []string // of the names of each broker's services: "" for Kafka, "-nats", "-rabbitmq"
}

func runScenario(t *testing.T, p project, profiles []string) {
	s := scenario{t, p, []string{""}}
	for _, profile := range profiles {
		if profile == "nats" || profile == "rabbitmq" {
			s.suffixes = append(s.suffixes, "-"+profile)
		}
	}
	s.up()
	before := s.commit()
	s.compare("after the start", before)
	saved := map[string]string{}
	for _, suffix := range s.suffixes {
		saved[suffix] = s.savedLSN(suffix)
	}

	s.up()
	s.awaitCommits()
	s.stop() // under load
	s.up()
	all := s.commit()
	s.compare("after a restart", all)

	for _, suffix := range s.suffixes {
		s.inspect(suffix, all)
		s.replay(suffix, saved[suffix], all[len(before):])
	}
	s.walferry("walferry", "replay", "--from-table")
	s.walferry("walferry", "prune", "--keep", "1h")
	if slices.Contains(profiles, "observe") {
		s.says(`"traceparent":"00-`, "walferry", "replay", "--from-table", "--to", "stdout")
	}
}

var (
	commitLine = regexp.MustCompile(`(?m)^committed (\S+) version (\d+), event (\S+)$`)
	recordLine = regexp.MustCompile(`(?m)^(\S+) key=(\S+) id=(\S+) .*"version": ?(\d+).*$`)
)

// committed returns the events that the shop has reported.
func (s scenario) committed() (events []demo.Event) {
	for _, m := range commitLine.FindAllStringSubmatch(s.logs("demo-service"), -1) {
		version, _ := strconv.ParseInt(m[2], 10, 64)
		events = append(events, demo.Event{ID: m[3], Order: m[1], Version: version})
	}
	return events
}

// delivered returns the events that a consumer has printed. After a restart it reads a log from the beginning, so an offset counts once.
func (s scenario) delivered(suffix string) (events []demo.Event) {
	read := map[string]bool{}
	for _, m := range recordLine.FindAllStringSubmatch(s.logs("demo-consumer"+suffix), -1) {
		if place := m[1]; !read[place] {
			read[place] = strings.Contains(place, "@") // a queue has no offsets
			version, _ := strconv.ParseInt(m[4], 10, 64)
			events = append(events, demo.Event{ID: m[3], Order: m[2], Version: version})
		}
	}
	return events
}

// awaitCommits waits for enough new events to include rows, logical messages, a rollback and a savepoint.
func (s scenario) awaitCommits() {
	want := len(s.committed()) + 20
	site.Await(s, "the shop", func() error { return atLeast(len(s.committed()), want) })
}

func atLeast(got, want int) error {
	if got < want {
		return fmt.Errorf("got %d events, want %d", got, want)
	}
	return nil
}

// commit lets the shop work, stops it, and waits until each walferry has confirmed its work. It returns all events so far.
func (s scenario) commit() []demo.Event {
	s.awaitCommits()
	s.stop("demo-service")
	events := s.committed()
	if got := s.query("SELECT sum(version) FROM orders"); got != strconv.Itoa(len(events)) {
		s.Fatalf("the shop has reported %d events, but its orders have %s changes", len(events), got)
	}
	end := s.query("SELECT pg_logical_emit_message(true, 'test', '')")
	for _, suffix := range s.suffixes {
		slot := "walferry" + strings.ReplaceAll(suffix, "-", "_")
		site.Await(s, "slot "+slot, func() error {
			if s.query("SELECT count(*) FROM pg_replication_slots WHERE slot_name = '"+slot+"' AND confirmed_flush_lsn >= '"+end+"'") != "1" {
				return fmt.Errorf("it has not confirmed %s", end)
			}
			return nil
		})
	}
	return events
}

// compare requires that each consumer has each event once, and in order.
func (s scenario) compare(when string, committed []demo.Event) {
	for _, suffix := range s.suffixes {
		s.awaitProof("demo-consumer"+suffix+" "+when, committed, func() []demo.Event { return s.delivered(suffix) })
	}
}

func (s scenario) awaitProof(what string, committed []demo.Event, delivered func() []demo.Event) {
	ledger := demo.NewLedger()
	ledger.Committed(committed)
	site.Await(s, what, func() error {
		proof := ledger.Check(delivered())
		if !proof.Holds() {
			return fmt.Errorf("got %s", proof)
		}
		s.Logf("%s: %s", what, proof)
		return nil
	})
}

// says runs a command of walferry, which must print text.
func (s scenario) says(text, service string, args ...string) {
	if output := s.walferry(service, args...); !strings.Contains(output, text) {
		s.Errorf("%s: walferry %s does not say %q:\n%s", service, args, text, output)
	}
}

// savedLSN saves a checkpoint with the name demo.
func (s scenario) savedLSN(suffix string) string {
	output := s.walferry("walferry"+suffix, "checkpoint", "save", "demo")
	lsn := regexp.MustCompile(`[0-9A-F]+/[0-9A-F]+`).FindString(output)
	if lsn == "" {
		s.Fatalf("checkpoint save prints no LSN:\n%s", output)
	}
	return lsn
}

// inspect runs the commands that only look.
func (s scenario) inspect(suffix string, committed []demo.Event) {
	service := "walferry" + suffix
	s.says("streaming", service, "status")
	s.walferry(service, "doctor")
	s.says("delivered", service, "find", s.query("SELECT id FROM outbox LIMIT 1"))
	if suffix != "-rabbitmq" { // a queue cannot be read without emptying it
		s.walferry(service, "reconcile")
	}
	if rows := s.query("SELECT count(*) FROM outbox"); rows == strconv.Itoa(len(committed)) {
		s.Errorf("all %s events are rows, want logical messages too", rows)
	}
	if first, _, _ := strings.Cut(s.logs(service), "\n"); regexp.MustCompile(`WRN|"warn"`).MatchString(first) {
		s.Errorf("%s begins with a warning: %s", service, first)
	}
}

// replay replays the events since the saved checkpoint: by its name to topics of their own, and by its LSN to the consumer.
func (s scenario) replay(suffix, lsn string, since []demo.Event) {
	service, before := "walferry"+suffix, len(s.delivered(suffix))
	s.says(fmt.Sprint(len(since), " to replay.outbox.event.order"), service, "replay", "--from", "demo")
	s.walferry(service, "replay", "--from-lsn", lsn, "--in-place")
	s.awaitProof("demo-consumer"+suffix+" in a replay from "+lsn, since, func() []demo.Event { return s.delivered(suffix)[before:] })
}
