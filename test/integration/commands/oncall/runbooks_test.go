//go:build prometheus

package oncall

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// follow runs the commands of an alert's runbook, beside the process p. They get the variables, which are NAME=value.
func (s *scene) follow(alert string, p *site.Process, variables ...string) {
	s.T.Helper()
	_, section, _ := strings.Cut(read(s.T, "docs/runbooks.md"), "\n## "+alert+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := regexp.MustCompile("(?s)```(\\w*)\n(.*?)\n```").FindAllStringSubmatch(section, -1)
	if len(blocks) == 0 && strings.Contains(section, "](guides/on-call.md") {
		blocks = [][]string{{"", "sh", "walferry status"}} // with which that page begins
	}
	if len(blocks) == 0 {
		s.T.Errorf("%s has no runbook with commands", alert)
	}
	for _, block := range blocks {
		for line := range strings.Lines(block[2]) {
			if block[1] == "sql" {
				for _, v := range variables {
					name, value, _ := strings.Cut(v, "=")
					line = strings.ReplaceAll(line, ":"+strings.ToLower(name), value)
				}
				s.Exec(line)
				continue
			}
			cmd := exec.CommandContext(s.T.Context(), "sh", "-uc", line)
			path := "PATH=" + filepath.Dir(site.Binary(s.T)) + ":" + os.Getenv("PATH")
			cmd.Dir, cmd.Env = s.Dir, append([]string{path, "SITE_ADMIN=" + p.Admin}, variables...)
			output, err := cmd.CombinedOutput()
			exit, _ := errors.AsType[*exec.ExitError](err)
			reports := regexp.MustCompile(`^walferry (status|doctor)`).MatchString(line) && exit != nil && exit.ExitCode() == 1 && strings.Contains(string(output), "shop")
			if err != nil && !reports {
				s.T.Fatalf("%s: %s: %v\n%s", alert, line, err, output)
			}
		}
	}
}

// position returns what the process tells a person to give to `walferry dlq add`.
func position(t *testing.T, p *site.Process) string {
	t.Helper()
	hint := statusOf(p).Hint
	match := regexp.MustCompile("`walferry dlq add --database shop (\\S+)`").FindStringSubmatch(hint)
	if match == nil {
		t.Fatalf("the hint has no command: %s", hint)
	}
	return "POSITION=" + match[1]
}

// A cure causes the situation of an alert, follows its runbook, and checks that this has helped.
type cure struct {
	options
	run func(s *scene, p *site.Process, follow func(variables ...string))
}

func cures() map[string]cure {
	return map[string]cure{
		"WalferryHalted": {run: func(s *scene, p *site.Process, follow func(...string)) {
			s.write("order item")
			p.AwaitState("failed")
			follow(position(s.T, p))
			s.CaughtUp()
		}},
		"WalferryStalled": {run: func(s *scene, _ *site.Process, follow func(...string)) {
			pid := s.walsender()
			s.freeze(pid)
			follow(fmt.Sprint("PID=", pid))
			s.CaughtUp()
		}},
		"WalferryPaused": {run: func(s *scene, _ *site.Process, follow func(...string)) {
			s.Do(0, "pause")
			follow()
			s.CaughtUp()
		}},
		"WalferrySlotFilling": {run: func(s *scene, p *site.Process, follow func(...string)) {
			s.begin()
			s.fill(57)
			s.ask(p, 1, "status")
			follow()
			s.ask(p, 0, "status", "of its limit of 20 GiB")
		}},
		"WalferrySlotHeldBack": {run: func(s *scene, _ *site.Process, follow func(...string)) {
			_, pid := s.begin()
			follow("PID=" + pid)
			s.AwaitQuery("0", "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'report'")
		}},
		"WalferrySlotLost": {run: func(s *scene, p *site.Process, follow func(...string)) {
			p.Stop()
			s.write("order")
			s.lose()
			follow()
			s.lead()
			s.Do(0, "reconcile")
		}},
		"WalferryDeadLetters": {options{table: "on_poison: dead_letter, allowed_topics: [$NAME.order]"}, func(s *scene, p *site.Process, follow func(...string)) {
			s.write("invoice")
			awaitText(s.T, p, "/status", `"open_dead_letters":1`)
			s.edit("allowed_topics: [", "allowed_topics: ["+s.Name+".invoice, ")
			follow()
			awaitText(s.T, p, "/status", `"open_dead_letters":0`)
		}},
		"WalferryRetention": {options{database: "retain: {max_bytes: 8MiB}"}, func(s *scene, _ *site.Process, follow func(...string)) {
			s.Exec("SELECT pg_drop_replication_slot($1)", s.Name+"_retain")
			follow()
			s.AwaitQuery("1", "SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1", s.Name+"_retain")
		}},
		"WalferryWaitsForStandby": {run: func(s *scene, p *site.Process, follow func(...string)) {
			s.Exec("SELECT pg_create_physical_replication_slot('gone')")
			s.Check(s.pg.SetConf(s.T.Context(), map[string]string{"synchronized_standby_slots": "gone"}))
			site.Await(s.T, "the walsender to wait", func() error {
				s.write("order")
				if statusOf(p).WaitsFor != "standby" {
					return errors.New("it does not")
				}
				return nil
			})
			follow()
			s.CaughtUp()
		}},
		"WalferryReloadFailed": {run: func(s *scene, p *site.Process, follow func(...string)) {
			s.edit("kafka:", "kafak:")
			p.Signal(syscall.SIGHUP)
			awaitText(s.T, p, "/metrics", "walferry_config_last_reload_successful 0")
			s.edit("kafak:", "kafka:")
			follow()
			awaitText(s.T, p, "/metrics", "walferry_config_last_reload_successful 1")
		}},
	}
}

func TestRunbooks(t *testing.T) {
	t.Parallel()
	names, cures := alertNames(t), cures()
	for alert, c := range cures {
		if !slices.Contains(names, alert) {
			t.Errorf("there is no alert %s", alert)
		}
		t.Run(alert, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, c.options)
			p := s.lead()
			c.run(s, p, func(variables ...string) { s.follow(alert, p, variables...) })
		})
	}
	t.Run("the others, beside a healthy bridge", func(t *testing.T) {
		t.Parallel()
		s := newScene(t, options{})
		p := s.lead()
		for _, alert := range names {
			if !strings.Contains(read(t, rulesFile), "/docs/runbooks.md#"+strings.ToLower(alert)+"\n") {
				t.Errorf("%s has no link to its runbook", alert)
			}
			needsPromotion := alert == "WalferryPromotionLostEvents" // test/integration/failures/promotion follows it
			if _, cured := cures[alert]; !cured && !needsPromotion {
				s.follow(alert, p)
			}
		}
	})
}
