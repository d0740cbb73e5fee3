package deadends

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/testkit/site"
)

// maxCommands is how many commands may be needed, apart from `walferry run`.
const maxCommands = 2

// operator knows nothing of the fault, and follows the advice. They agree to each question, and want all rows published.
type operator struct {
	*shop
	asksStatus bool // the first advice is that of `walferry status`, and not that of `walferry run`
	done       []string
	later      string // advice of a command for the time when the bridge runs
}

var command = regexp.MustCompile("`walferry ([^`]+)`")

// follow ends when a bridge runs, and the broker has each row of the table. It returns that bridge.
func (o *operator) follow() *site.Process {
	next := o.askStatus()
	o.checkDoctor(next)
	if o.asksStatus {
		o.take(next)
	}
	for {
		bridge := o.Run()
		if o.watch(bridge) {
			o.write(1)
			o.awaitRows()
			return bridge
		}
		_, advice, _ := strings.Cut(lastLine(bridge.Output()), "(hint: ")
		step := stepIn(advice)
		if len(o.done) == 0 && (step.name() != next.name() || step.migrates() != next.migrates()) {
			o.T.Errorf("status advises %+v, and run: %s", next, advice)
		}
		o.take(step)
	}
}

// step is the next step in the JSON of `walferry status`.
type step struct {
	Action  string
	SQL     string
	Command []string
}

// name returns the subcommand, or "".
func (s step) name() string {
	if len(s.Command) < 2 {
		return ""
	}
	return s.Command[1]
}

func (s step) migrates() bool { return strings.HasPrefix(s.Action, "run the application's migration") }

// stepIn returns the first command of a text, with what comes before it.
func stepIn(advice string) step {
	at := command.FindStringSubmatchIndex(advice)
	if at == nil {
		return step{Action: advice}
	}
	return step{Action: advice[:at[0]], Command: append([]string{"walferry"}, strings.Fields(advice[at[2]:at[3]])...)}
}

func lastLine(output string) string {
	lines := strings.Split(strings.TrimSpace(output), "\n")
	return lines[len(lines)-1]
}

func (s *shop) askStatus() step {
	p := s.Start("status", "--json", "--config", s.Path)
	p.Wait()
	var reports []struct{ Progress struct{ Next step } }
	s.Check(json.Unmarshal([]byte(p.Stdout()), &reports))
	return reports[0].Progress.Next
}

// checkDoctor checks that the first command which doctor advises for an error of the database is the next step of status.
func (s *shop) checkDoctor(next step) {
	if next.name() == "run" {
		return
	}
	p := s.Start("doctor", "--json")
	p.Exit(1)
	var checks []struct {
		On, Status string
		Cure       []struct{ In, Text string }
	}
	s.Check(json.Unmarshal([]byte(p.Stdout()), &checks))
	for _, c := range checks {
		for _, cure := range c.Cure {
			// A command that needs a person's decision stands in a sentence, after the same condition.
			afterDecision := cure.In == "do" && next.Action != "" && strings.HasPrefix(cure.Text, next.Action) && command.MatchString(cure.Text)
			isCommand := cure.In == "shell" || afterDecision
			if c.Status != "error" || c.On != "database "+s.Name || !isCommand {
				continue
			}

			advised := cure.Text
			if afterDecision {
				advised = strings.Join(stepIn(cure.Text).Command, " ")
			}
			if !strings.HasPrefix(advised, "walferry "+next.name()) {
				s.T.Errorf("status advises %+v, and doctor: %s", next, cure.Text)
			}
			return
		}
	}
	s.T.Errorf("status advises %+v, and doctor no command", next)
}

// watch follows the advice of a running bridge. It reports whether all rows have arrived, and returns false if the bridge has ended.
func (o *operator) watch(bridge *site.Process) (arrived bool) {
	followed := map[string]bool{}
	site.Await(o.T, "all rows, or advice", func() error {
		if bridge.Ended() {
			return nil
		}
		status := bridge.Status()
		running := status["state"] == "streaming" || status["state"] == "blocked"
		if !running {
			return fmt.Errorf("the state is %v", status["state"])
		}
		if advice := o.later; advice != "" {
			o.later = ""
			o.take(stepIn(advice))
		}
		for _, field := range []string{"unacknowledged_because", "lost"} {
			advice, _ := status[field].(string)
			if command.MatchString(advice) && !followed[field] {
				followed[field] = true
				o.take(stepIn(advice))
				break
			}
		}
		missing := o.unsent()
		if len(missing) > 0 {
			return fmt.Errorf("after %q, %s are missing", o.done, missing)
		}
		arrived = true
		return nil
	})
	return arrived
}

var counted = regexp.MustCompile(`: (no|\d+) rows? (will be published|is missing)`)

// take runs the command of a step, and before it the migration if the step asks for that.
func (o *operator) take(next step) {
	o.T.Logf("advice: %+v", next)
	if next.migrates() {
		o.Exec(migration)
		o.write(2)
	}
	switch next.name() {
	case "":
		o.T.Fatalf("after %q, the advice has no command: %s", o.done, next.Action)
	case "run":
		return
	}
	args := slices.Clone(next.Command[1:])
	o.done = append(o.done, strings.Join(args, " "))
	if len(o.done) > maxCommands {
		o.T.Fatalf("events do not flow after %q", o.done)
	}
	asksAboutRows := args[0] == "repair" || args[0] == "init" && o.isNew()
	if asksAboutRows && !slices.Contains(args, "--backfill") {
		args = append(args, "--backfill") // the answer to its question
	}
	if args[0] == "repair" {
		args = append(args, "--yes", "--timeout", site.Patience.String())
	}
	p := o.Start(args...)
	p.Exit(0)
	if args[0] == "repair" && !counted.MatchString(p.Stdout()) {
		o.T.Errorf("the repair has not counted the rows:\n%s", p.Stdout())
	}
	_, o.later, _ = strings.Cut(lastLine(p.Stdout()), "then run ")
}

// isNew reports whether `walferry init` asks about older rows.
func (o *operator) isNew() bool {
	return o.Query("SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1", o.slotName()) == "0"
}
