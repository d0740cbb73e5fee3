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

// follow ends when a bridge runs, and the broker has each row of the table.
func (o *operator) follow() {
	if o.asksStatus {
		o.obey(o.askStatus())
	}
	for {
		bridge := o.Run()
		if o.watch(bridge) {
			o.write(1)
			o.awaitRows()
			return
		}
		_, advice, _ := strings.Cut(lastLine(bridge.Output()), "(hint: ")
		o.obey(advice)
	}
}

func lastLine(output string) string {
	lines := strings.Split(strings.TrimSpace(output), "\n")
	return lines[len(lines)-1]
}

func (o *operator) askStatus() string {
	p := o.Start("status", "--json")
	p.Wait()
	var reports []struct{ Progress struct{ Cure string } }
	o.Check(json.Unmarshal([]byte(p.Stdout()), &reports))
	return reports[0].Progress.Cure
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
			o.obey(advice)
		}
		for _, field := range []string{"unacknowledged_because", "lost"} {
			advice, _ := status[field].(string)
			if command.MatchString(advice) && !followed[field] {
				followed[field] = true
				o.obey(advice)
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

// obey runs the first command of an advice, and before it the migration if the advice asks for that.
func (o *operator) obey(advice string) {
	o.T.Logf("advice: %s", advice)
	if strings.HasPrefix(advice, "run the application's migration") {
		o.Exec(migration)
		o.write(2)
	}
	found := command.FindStringSubmatch(advice)
	if found == nil {
		o.T.Fatalf("after %q, the advice has no command: %s", o.done, advice)
	}
	args := strings.Fields(found[1])
	if slices.Equal(args, []string{"run"}) {
		return
	}
	o.done = append(o.done, found[1])
	if len(o.done) > maxCommands {
		o.T.Fatalf("events do not flow after %q", o.done)
	}
	if args[0] == "repair" || args[0] == "init" && o.isNew() {
		args = append(args, "--backfill") // the answer to its question
	}
	if args[0] == "repair" {
		args = append(args, "--yes", "--timeout", site.Patience.String())
	}
	p := o.Start(args...)
	p.Exit(0)
	_, o.later, _ = strings.Cut(lastLine(p.Stdout()), "then run ")
}

// isNew reports whether `walferry init` asks about older rows.
func (o *operator) isNew() bool {
	return o.Query("SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1", o.Name) == "0"
}
