// Package doctor checks everything that walferry needs of Postgres, its broker and its store. It reports all problems at once, and changes nothing.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/finding"
	"github.com/walferry/walferry/internal/quote"
	"github.com/walferry/walferry/internal/wiring"
)

// Status is the severity of a check's result.
type Status = finding.Status

// The statuses that a check can report.
const (
	OK      = finding.OK
	Note    = finding.Note
	Warning = finding.Warning
	Failure = finding.Failure
)

// Check is the result of one check.
type Check struct {
	On     string `json:"on"` // what was checked: "configuration", "Kafka", or "database <name>"
	Name   string `json:"check"`
	Status Status `json:"status"`
	Found  string `json:"found"`
	Why    string `json:"why,omitempty"` // why the finding matters
	Cure   []Step `json:"cure,omitempty"`
}

// Step is one command or instruction that helps to fix a problem found by a check.
type Step struct {
	In   Place  `json:"in"`
	Text string `json:"text"`
}

// Place says where the operator carries out a step of a suggested fix: in psql, in a shell, or by hand.
type Place string

// The places where the operator carries out a step of a suggested fix.
const (
	Psql    Place = "psql"  // SQL to run as an administrator, in the database that was checked
	Shell   Place = "shell" // a shell command that needs walferry and Kafka's tools on the PATH
	Nowhere Place = "do"    // not a command: an instruction to follow, or a note to read before the next step
)

// Options say what to check.
type Options struct {
	Config    *config.Config
	Databases []config.Database // the databases to check, a subset of Config.Databases
	// File is the path of the configuration file. If it is set, suggested walferry commands get it as --config.
	File string
	// TransactionAge is how long a Postgres transaction may be open before it is reported. Zero means one hour.
	TransactionAge time.Duration
}

// Run checks the brokers and then each database.
func Run(ctx context.Context, o Options) []Check {
	all := report{on: "configuration"}
	for _, warning := range o.Config.Warnings() {
		all.add(Note, "settings", warning, "")
	}
	all.checkTemporary()
	k := o.checkBroker(ctx)
	all.on = k.Name
	all.take(k.List)
	checks := all.checks
	for _, db := range o.Databases {
		p := &postgres{Options: o, wiring: wiring.Open(wiring.New(o.Config, db, zerolog.Nop())), broker: k, report: report{on: "database " + db.Name}}
		p.run(ctx)
		p.checkSchemas(ctx)
		p.checkPause(ctx)
		p.checkMessages()
		for _, c := range p.checks {
			for i := range c.Cure {
				c.Cure[i].Text = o.complete(c.Cure[i].Text, db)
			}
		}
		checks = append(checks, p.checks...)
	}
	if k.Complete == nil {
		return checks
	}
	for _, c := range checks {
		for i := range c.Cure {
			c.Cure[i].Text = k.Complete(c.Cure[i].Text)
		}
	}
	return checks
}

// checkBroker lets the broker, which all databases share, check itself.
func (o *Options) checkBroker(ctx context.Context) finding.Broker {
	b, ok := wiring.Open(wiring.New(o.Config, o.Databases[0], zerolog.Nop())).Broker.(broker.Checked)
	if !ok {
		return finding.Broker{}
	}
	var topics []string
	for _, db := range o.Databases {
		topics = append(topics, wiring.Open(wiring.New(o.Config, db, zerolog.Nop())).UsedTopics()...)
	}
	return b.Check(ctx, o.Config, topics)
}

// complete appends --config and --database to a suggested walferry command, where they are needed.
func (o *Options) complete(command string, db config.Database) string {
	if !strings.HasPrefix(command, "walferry ") {
		return command
	}
	if o.File != "" {
		command += " --config " + quote.Word(o.File)
	}
	forOne := strings.HasPrefix(command, "walferry recover") || strings.HasPrefix(command, "walferry dlq retry")
	if forOne && len(o.Config.Databases) > 1 {
		command += " --database " + quote.Word(db.Name)
	}
	return command
}

// report collects the check results for the configuration, for Kafka, or for one database.
type report struct {
	on     string
	checks []Check
}

func (r *report) ok(name, format string, args ...any) {
	r.add(OK, name, fmt.Sprintf(format, args...), "")
}

func (r *report) add(status Status, name, found, why string, cure ...string) {
	r.checks = append(r.checks, Check{r.on, name, status, found, why, steps(cure)})
}

// fail reports err as a failed check. The suggested fix is the hint that `walferry run` gives for err, or cure if there is no hint.
func (r *report) fail(name, why string, err error, cure ...string) {
	found := strings.Join(strings.Fields(err.Error()), " ") // pgx errors span several lines
	if explained, ok := errors.AsType[*bridge.Error](bridge.Explain("", err)); ok && explained.Hint != "" {
		cure = []string{explained.Hint}
		// If the hint begins with a command in backquotes, also suggest that command as a separate step.
		if rest, ok := strings.CutPrefix(explained.Hint, "`"); ok {
			command, _, _ := strings.Cut(rest, "`")
			cure = append(cure, command)
		}
	}
	r.add(Failure, name, found, why, cure...)
}

// take reports what a broker or a store has found.
func (r *report) take(findings finding.List) {
	for _, f := range findings {
		if f.Err == nil {
			r.add(f.Status, f.Name, f.Found, f.Why, f.Cure...)
			continue
		}
		r.fail(f.Name, f.Why, f.Err, f.Cure...)
		r.checks[len(r.checks)-1].Status = f.Status
	}
}

// recure replaces the suggested fix of the most recently reported check.
func (r *report) recure(lines ...string) { r.checks[len(r.checks)-1].Cure = steps(lines) }

var (
	statement = regexp.MustCompile(`(?s)^[A-Z]+;? .*;( -- .*)?$`)
	program   = regexp.MustCompile(`^(walferry|kafka-[a-z-]+\.sh) `)
)

// steps classifies each line of a suggested fix as SQL, a shell command or prose. An error's hint may be any of these.
func steps(lines []string) (s []Step) {
	for _, line := range lines {
		place := Nowhere
		switch {
		case statement.MatchString(line):
			place, line = Psql, quote.SQL(line)
		case program.MatchString(line):
			place = Shell
		}
		s = append(s, Step{place, line})
	}
	return s
}
