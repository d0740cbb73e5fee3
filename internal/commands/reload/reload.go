// Package reload asks all instances of a deployment to read their configuration again: `walferry reload`.
package reload

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
)

// Outcome says what has become of the request at one instance.
type Outcome string

// The outcomes.
const (
	Applied    Outcome = "applied"
	Unchanged  Outcome = "unchanged" // applied, and the bridge runs as before
	Failed     Outcome = "failed"
	Unanswered Outcome = "unanswered"
	Silent     Outcome = "silent" // see instance.Instance
)

// Answer is the outcome at one instance.
type Answer struct {
	instance.Process
	Outcome Outcome `json:"result"`
	Config  string  `json:"config"`
	Reason  string  `json:"reason,omitempty"`
}

// Result has the answers of a database's instances.
type Result struct {
	Database  string   `json:"database"`
	Instances []Answer `json:"instances"`
	Errors    []string `json:"errors,omitempty"`
	Steps     []string `json:"steps,omitempty"` // that the edit of this command's file needs
}

// OK reports whether an instance has reloaded, all live ones have, and they agree.
func (r Result) OK() bool {
	return r.Errors == nil && r.has(Applied, Unchanged) && !r.has(Failed, Unanswered)
}

func (r Result) has(outcomes ...Outcome) bool {
	return slices.ContainsFunc(r.Instances, func(a Answer) bool { return slices.Contains(outcomes, a.Outcome) })
}

const (
	lookEvery = 500 * time.Millisecond
	// grace is how long the command waits for an instance that it does not expect: one that has just started, or whose clock is wrong.
	grace = 5 * time.Second
)

// Run stores one request for all databases, and waits for the answers until ctx ends.
func Run(ctx context.Context, databases []database.DB) []Result {
	id, calls := rand.Text(), make([]call, len(databases))
	var all sync.WaitGroup
	for n, db := range databases {
		c := &calls[n]
		c.db, c.request = db, id
		all.Go(func() { c.err = c.list(ctx) })
	}
	all.Wait()
	anybody := slices.ContainsFunc(calls, func(c call) bool { return len(c.before.Live()) > 0 })
	results := make([]Result, len(databases))
	for n := range calls {
		all.Go(func() { results[n] = calls[n].run(ctx, anybody) })
	}
	all.Wait()
	return results
}

// call is the request for one database.
type call struct {
	db          database.DB
	request     string
	before, now instance.List
	asked       instance.List // those of before, and those that have appeared since
	unlisted    string        // the holder of the source, unless it is a live instance
	steps       []string
	err         error
}

// list finds the instances to ask.
func (c *call) list(ctx context.Context) error {
	if _, err := c.read(ctx); err != nil {
		return err
	}
	check, err := database.CheckFile(ctx, c.db, database.OwnValuesIfKnown)
	if err != nil {
		return err
	}
	if err := check.Differences.Foreign(); err != nil { // also without stored values: the instances may be listed under another key
		return err
	}
	if check.Uncompared != nil {
		c.steps = check.Warnings()
	}
	for _, d := range check.Differences.With(configchange.NeedsStep) {
		c.steps = append(c.steps, d.Sentence())
	}
	for began := time.Now(); ; wait.For(ctx, lookEvery) {
		hold := c.db.PeekHold(ctx)
		if _, err := c.read(ctx); err != nil {
			return err
		}
		c.before = c.now
		if hold == nil || hold.Holder == "" || c.now.Live().Find(func(i instance.Instance) bool { return i.Holds(*hold) }) != nil {
			return nil
		}
		if time.Since(began) > grace {
			c.unlisted = hold.Holder
			return nil
		}
	}
}

// read sets c.now, and returns the stored request.
func (c *call) read(ctx context.Context) (instance.Request, error) {
	values, now, err := instance.Read(ctx, c.db)
	if err != nil {
		advice := "SIGHUP reloads an instance without the store"
		if explained, _ := errors.AsType[*bridge.Error](bridge.Explain("", err)); wiring.IsAboutServer(err) && explained.Hint != "" {
			advice = explained.Hint + ". " + advice
		}
		return instance.Request{}, hint.Errorf(advice, "%s", instance.Unreachable(c.db, err))
	}
	c.now = now
	return instance.RequestIn(values, c.db.CheckpointKey()), nil
}

// run asks and waits. anybody says that some database has a live instance, which may start to serve this one.
func (c *call) run(ctx context.Context, anybody bool) Result {
	if c.err == nil {
		c.err = c.ask(ctx, c.before)
	}
	if c.err != nil {
		return Result{Database: c.db.Database.Name, Instances: []Answer{}, Errors: []string{bridge.Explain(c.db.Database.Name, c.err).Error()}}
	}
	for began := time.Now(); ctx.Err() == nil && c.waits(time.Since(began), anybody); {
		wait.For(ctx, lookEvery)
		err := c.follow(ctx)
		if ctx.Err() == nil {
			c.err = err
		}
	}
	return c.result()
}

// follow reads the answers, and asks the instances that have appeared. They may have read their file before it was changed.
func (c *call) follow(ctx context.Context) error {
	stored, err := c.read(ctx)
	if err != nil {
		return err
	}
	if len(c.asked) > 0 {
		c.request = cmp.Or(stored.ID, c.request) // the answer to a later request will do
	}
	return c.ask(ctx, c.unasked())
}

// unasked returns the live instances that the request does not name.
func (c *call) unasked() instance.List {
	return slices.DeleteFunc(c.now.Live(), func(i instance.Instance) bool { return c.asked.Find(i.Is) != nil })
}

// ask stores the request with more instances. It keeps its ID, so that no instance reloads twice.
func (c *call) ask(ctx context.Context, more instance.List) error {
	if len(more) == 0 {
		return nil
	}
	all := slices.Concat(c.asked, more)
	request := instance.Request{ID: c.request}
	for _, i := range all {
		request.Instances = append(request.Instances, i.ID)
	}
	value, _ := json.Marshal(request) // marshaling strings cannot fail
	if err := state.Put(ctx, c.db.Store, state.ReloadKey.Of(c.db.CheckpointKey()), value); err != nil {
		return err
	}
	c.asked = all
	return nil
}

func (c *call) waits(waited time.Duration, anybody bool) bool {
	for _, was := range c.asked {
		i := c.now.Find(was.Is)
		// An instance that was live may be silent for a moment, while the reload replaces its connections.
		if i != nil && i.Reload.Request != c.request && (!was.Silent || !i.Silent || waited < grace) {
			return true
		}
	}
	return anybody && len(c.now.Live()) == 0 && waited < 4*grace
}

func (c *call) result() Result {
	r := Result{Database: c.db.Database.Name, Instances: []Answer{}, Steps: c.steps}
	for _, was := range c.asked {
		r.Instances = append(r.Instances, c.answerOf(was))
	}
	for _, i := range c.unasked() {
		r.Instances = append(r.Instances, Answer{i.Process, Unanswered, i.Config, "it could not be asked: run `walferry reload` again"})
	}
	switch {
	case c.err != nil:
		r.Errors = append(r.Errors, c.err.Error())
	case c.unlisted != "":
		r.Errors = append(r.Errors, "the holder of the source ("+c.unlisted+") is silent or not listed (hint: an earlier version needs SIGHUP)")
	case !r.has(Applied, Unchanged, Failed, Unanswered):
		r.Errors = append(r.Errors, "no instance is known to run")
	}
	if drift := c.now.Drift(); drift != "" {
		r.Errors = append(r.Errors, drift)
	}
	return r
}

func (c *call) answerOf(was instance.Instance) Answer {
	i := c.now.Find(was.Is)
	a := Answer{Process: was.Process, Config: cmp.Or(i, &was).Config}
	switch answered := i != nil && i.Reload.Request == c.request; {
	case answered && i.Reload.Error != "":
		a.Outcome, a.Reason = Failed, i.Reload.Error
	case answered && c.before.Find(was.Is) == nil:
		a.Outcome = Applied
		a.Reason = "it has started to serve this database"
	case answered && i.Config == was.Config && !i.Reload.Restarted:
		a.Outcome = Unchanged
	case answered && i.Config == was.Config:
		a.Outcome = Applied
		a.Reason = "the fingerprint is the same as before, because it leaves out addresses, paths and secrets"
	case answered:
		a.Outcome = Applied
	case was.Silent && (i == nil || i.Silent):
		a.Outcome, a.Reason = Silent, "if it still runs, it reloads when it reaches the store"
	case i == nil:
		a.Outcome, a.Reason = Unanswered, "it has stopped, or its file has this database no longer"
	default:
		a.Outcome, a.Reason = Unanswered, "the request stays stored, and `walferry status` shows the result"
	}
	return a
}
