// Package doctor checks everything that walferry needs of Postgres, its broker and its store. It reports all problems at once, and changes nothing.
package doctor

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/status"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/doctorchecks"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/state"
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

	database string // the name of the entry, or ""
	table    string // the first outbox table that Found names, or ""
}

// IsProblem reports whether c makes `walferry doctor` fail.
func (c Check) IsProblem() bool { return c.Status == Failure || c.Status == Warning }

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
	Entries   wiring.Process
	Config    *config.Config
	Databases []config.Database // the databases to check, a subset of Config.Databases
	// File is the path of the configuration file. If it is set, suggested walferry commands get it as --config.
	File string
	// Version is that of the command.
	Version string
	// TransactionAge is how long a Postgres transaction may be open before it is reported. Zero means one hour.
	TransactionAge time.Duration
	// Probe allows a test event, if the broker is a broker.Probed.
	Probe bool
	// Timeout limits the checks of each destination and of each database. Zero means no limit.
	Timeout time.Duration

	// Run sets these.
	clients []client // of Config
	gates   func() gates
}

// withTimeout returns the context for the checks of one destination or database.
func (o *Options) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if o.Timeout <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, o.Timeout)
}

// Run checks each destination, and after it the databases that publish there.
func Run(ctx context.Context, o Options) []Check {
	o.clients = clientsOf(o.Entries, o.Config)
	var own finding.List
	for _, warning := range o.Config.Warnings() {
		own.Add(Note, "settings", warning, "")
	}
	groups := config.ByDestination(o.Config, o.Databases)
	results := make([][]Check, len(groups))
	o.gates = sync.OnceValue(func() gates { return o.findGates(ctx) })
	var all sync.WaitGroup // a destination that does not answer must not use up the time of the others
	all.Go(func() { o.gates() })
	for i, databases := range groups {
		all.Go(func() { results[i] = o.checkDestination(ctx, databases, len(groups) > 1) })
	}
	all.Wait()
	return append(report("configuration", append(own, checkTemporary()...)), slices.Concat(results...)...)
}

// askLocalEvery limits the requests to a running walferry, because each answer has the status of all its databases.
const askLocalEvery = 2 * time.Second

// checkDestination checks databases that have one destination. several says that there are other destinations.
func (o *Options) checkDestination(ctx context.Context, databases []config.Database, several bool) []Check {
	k := o.checkBroker(ctx, databases)
	title := k.Name
	if several {
		title += " of " + finding.Some(config.Names(databases))
	}
	checks := complete(report(title, k.List), hint.Target{File: o.File})
	checks = append(checks, o.checkDatabases(ctx, databases, k)...)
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

// checkDatabases checks several databases at a time, and returns the findings in the order of the databases.
func (o *Options) checkDatabases(ctx context.Context, databases []config.Database, k finding.Broker) []Check {
	results := make([][]Check, len(databases))
	running := make(chan struct{}, maxWidth)
	var all sync.WaitGroup
	var latest status.Local
	var asked time.Time
	for i, db := range databases {
		running <- struct{}{}
		leave := o.gates().enter(db.Name)
		if time.Since(asked) > askLocalEvery {
			latest = status.AskLocal(o.Config.Admin.Listen)
			asked = time.Now()
		}
		local := latest
		target := hint.Target{File: o.File}
		if len(o.Config.Databases) > 1 {
			target.Database = db.Name
		}
		all.Go(func() {
			defer func() { <-running }()
			defer leave()
			results[i] = complete(o.checkDatabase(ctx, db, k, local), target)
		})
	}
	all.Wait()
	return slices.Concat(results...)
}

// open returns an entry that logs nothing.
func (o *Options) open(entry config.Database) database.DB {
	return o.Entries.OpenEntry(o.Config, entry, zerolog.Nop())
}

// checkBroker lets the broker, which the databases share, check itself.
func (o *Options) checkBroker(ctx context.Context, databases []config.Database) finding.Broker {
	ctx, cancel := o.withTimeout(ctx)
	defer cancel()
	b, ok := o.open(databases[0]).Broker.(broker.Checked)
	if !ok {
		return finding.Broker{}
	}
	var topics []string
	for _, db := range databases {
		topics = append(topics, o.open(db).UsedTopics()...)
	}
	k := b.Check(ctx, config.For(o.Config, databases[0]), topics)
	if probed, ok := b.(broker.Probed); ok && o.Probe {
		var events []broker.TestEvent
		for _, db := range databases {
			events = append(events, testEvents(ctx, o.open(db), &k.List)...)
		}
		k.Take(probed.Probe(ctx, events))
	}
	return k
}

// complete gives the commands in checks the flags that they need, and returns checks.
func complete(checks []Check, target hint.Target) []Check {
	for i := range checks {
		c := &checks[i]
		c.Found = target.Text(c.Found)
		c.Why = target.Text(c.Why)
		for n, step := range c.Cure {
			switch step.In {
			case Shell:
				c.Cure[n].Text = target.Command(step.Text)
			case Nowhere:
				c.Cure[n].Text = target.Text(step.Text)
			}
		}
	}
	return checks
}

// report turns the findings about the configuration, the broker or one database into results.
func report(on string, findings finding.List) (checks []Check) {
	for _, f := range findings {
		if f.Err != nil {
			f.Found, f.Cure = finding.Line(f.Err), cureOf(f.Err, f.Cure)
		}
		checks = append(checks, Check{On: on, Name: f.Name, Status: f.Status, Found: f.Found, Why: f.Why, Cure: steps(slices.Concat(f.First, f.Cure))})
	}
	return checks
}

// cureOf returns the hint that `walferry run` gives for err, or else fallback.
func cureOf(err error, fallback []string) []string {
	explained, ok := errors.AsType[*bridge.Error](bridge.Explain("", err))
	if !ok || explained.Hint == "" {
		return fallback
	}
	// If the hint begins with a command in backquotes, also suggest that command as a separate step.
	if rest, ok := strings.CutPrefix(explained.Hint, "`"); ok {
		command, _, _ := strings.Cut(rest, "`")
		return []string{explained.Hint, command}
	}
	return []string{explained.Hint}
}

var statement = regexp.MustCompile(`(?s)^[A-Z]+;? .*;( -- .*)?$`)

// steps classifies each line of a suggested fix as SQL, a shell command or prose. An error's hint may be any of these.
func steps(lines []string) (s []Step) {
	for _, line := range lines {
		place := Nowhere
		switch {
		case statement.MatchString(line):
			place, line = Psql, quote.SQL(line)
		case hint.IsCommand(line):
			place = Shell
		}
		s = append(s, Step{place, line})
	}
	return s
}

// findGates asks each server that several of the entries use for its room.
func (o *Options) findGates(ctx context.Context) (all gates) {
	checked := config.Names(o.Databases)
	for _, c := range o.clients {
		name := c.entry.Database.Name
		i := slices.IndexFunc(all, func(g *gate) bool { return sameServer(g.server.login, c.login) })
		switch {
		case !slices.Contains(checked, name):
		case i < 0:
			all = append(all, &gate{server: c, entries: []string{name}})
		case !slices.Contains(all[i].entries, name):
			all[i].entries = append(all[i].entries, name)
		}
	}
	all = slices.DeleteFunc(all, func(g *gate) bool { return len(g.entries) == 1 })

	ctx, cancel := context.WithTimeout(ctx, roomTimeout)
	defer cancel()
	for i, width := range wait.Each(all, func(g *gate) int { return o.widthOf(ctx, g) }) {
		all[i].places = make(chan struct{}, width)
	}
	return all
}

// widthOf returns how many entries may pass a gate at a time.
func (o *Options) widthOf(ctx context.Context, g *gate) int {
	// The check of a catch-up reports the free slots and connections, so it would count those of other checks.
	catchesUp := func(db config.Database) bool { return db.CatchesUp() && slices.Contains(g.entries, db.Name) }
	if slices.ContainsFunc(o.Databases, catchesUp) {
		return 1
	}
	r, err := readRoom(ctx, g.server)
	if err != nil { // the checks report that
		return 1
	}
	return min(r.width(o.clients, g.server.login), maxWidth)
}

// checkDatabase returns all findings about one database. b is what the broker has found out about itself.
func (o *Options) checkDatabase(ctx context.Context, db config.Database, b finding.Broker, local status.Local) []Check {
	ctx, cancel := o.withTimeout(ctx)
	defer cancel()
	o.Entries.CloseIdle() // so that they do not add up with those of the checks
	opened := o.Entries.OpenToCheck(o.Config, db)
	defer opened.PG.CloseIdle()
	view := status.LookAfter(ctx, o.Config, opened, local, &b)
	if b.Failed() && view.LacksBroker() { // the checks that need the store would use up the time of the others
		opened = view.DB
		b.Answered = false
	}
	p := &postgres{clients: o.clients, Database: doctorchecks.Database{
		DB: opened, Broker: b, TransactionAge: o.TransactionAge,
		InspectTables: commands.InspectTables,
		Running:       func() *monitor.Status { return view.Running }, Assess: view.Assess,
	}}
	unchecked := *p
	for attempt := 1; ; attempt++ {
		p.checkSource(ctx, max(doctorchecks.Timeout, o.Timeout/2)) // the later checks need time too
		if attempt == maxAttempts || !p.mayHaveFailedByDrop(ctx) {
			break
		}
		*p = unchecked
	}
	p.checkSchemas(ctx)
	p.checkPause(ctx)
	p.checkMessages()
	p.checkInstances(view, o.Version)
	for _, lost := range view.LostWAL() {
		p.Add(Note, "promotion", lost.String(), "publishing continues", state.LostWALHint)
	}
	p.checkHosts(ctx) // last, because a silent host may use up the time
	return withSubjects(report("database "+db.Name, p.List), p.DB.Database)
}
