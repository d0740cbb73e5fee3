package sequences

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/patience"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/test/sequences/model"
)

// Besides the rules of the model, a sequence fails if it cannot go on.
const (
	stuck   = "stuck"   // walferry hangs, crashes, or refuses what it must do
	harness = "harness" // the test's own work has failed
)

// stallLimit is how long a wait may go without progress. It is longer than the Kafka transaction of a killed process stays open.
const stallLimit = 90 * time.Second

// A site plays one sequence after another. Sites share the brokers, but each has its Postgres: WAL and transaction IDs belong to the
// whole server, so a seed would depend on its neighbors.
type site struct {
	t           *testing.T
	brokers     map[string]func(*world) broker
	sources     map[string]func(*world) source
	admin       string // where its bridges listen
	postgres    *servers.PG
	commitTimes bool
}

// A failure is the first violation of a rule, with what led to it.
type failure struct {
	model.Violation
	steps []step
	story []string
}

type outcome struct {
	failures []failure
	story    []string
	tally    map[string]int // what has happened how often, which shows that the steps do something
}

func (o *outcome) broke(rule string) *failure {
	if i := slices.IndexFunc(o.failures, func(f failure) bool { return f.Rule == rule }); i >= 0 {
		return &o.failures[i]
	}
	return nil
}

// A world is the database, the topics and the walferry of one sequence.
type world struct {
	outcome
	ctx            context.Context
	name, dir, dsn string
	admin          string
	db             *pgx.Conn
	broker         broker
	source         source
	options        options
	model          model.Model
	done           []step
	cleanups       []func()

	tables    []*table
	payload   string     // the name of that column
	commits   []string   // the LSN after each
	lastEvent string     // the LSN after the last commit that gave the source an event
	bridge    *process   // nil if none was started, or it has ended
	crashed   bool       // the last bridge was killed
	observed  bool       // the model has seen all that the bridge has done
	paused    bool       // `walferry pause` has succeeded
	drains    int        // seconds that reloads have added to drain_timeout
	marked    bool       // polling has updated rows, so order_column stays after the switch
	unordered bool       // a table was rewritten, so only order_column orders the rows of several tables
	shuffled  bool       // a table with an attached partition was rewritten, so only order_column orders its rows
	forgotten bool       // a table was renamed or partitioned, so walferry has forgotten what it knew of its rows
	rewriting *rewriting // waits for its command
	staged    string     // a table with rows that is no partition yet
	slotLost  bool
	gap       bool           // recover has work to do
	disturbed bool           // the bridge has a reason to report a gap
	unnoticed []int          // hidden events that the next start of a bridge must notice
	unsent    []int          // hidden events that only reconcile can find
	letters   []letter       // the open ones
	positions map[string]int // the event of each dead letter that was ever listed
	discarded []int          // events that are given up and not written again
}

// play runs a plan to its end, or until the rule is broken.
func (s *site) play(p plan, rule string) *outcome {
	w := &world{
		ctx: s.t.Context(), name: fmt.Sprintf("s%d_%08x", p.seed, rand.Uint32()), dir: s.t.TempDir(), options: maps.Clone(p.options),
		admin: s.admin, payload: "payload", positions: map[string]int{}, outcome: outcome{tally: map[string]int{}},
	}
	abortable(func() {
		s.build(w, p)
		for _, step := range p.steps {
			if w.broke(rule) == nil {
				w.done = append(w.done, step)
				w.story = append(w.story, fmt.Sprintf("  %2d %s", step.index, step.verb))
				do(w, step)
			}
		}
	})
	for _, cleanup := range slices.Backward(w.cleanups) {
		abortable(cleanup)
	}
	return &w.outcome
}

func (s *site) build(w *world, p plan) {
	if s.brokers[p.broker] == nil || s.sources[p.source] == nil {
		w.abort(harness, "there is no broker %q, or no source %q", p.broker, p.source)
	}
	s.createDatabase(w)
	w.broker, w.source = s.brokers[p.broker](w), s.sources[p.source](w)
	maps.DeleteFunc(w.options, func(o option, _ bool) bool { return !w.supports(o) })
	w.story = []string{fmt.Sprintf("  %s to %s %s", p.source, p.broker, w.options)}
	w.model.Compacted, w.model.ExactlyOnce, w.model.Readable = w.options[compacted], w.options[exactlyOnce], w.broker.readable()
	w.createTable().known = true
	if w.options[twoTenants] {
		w.createTable().known = true
	}
	for _, o := range slices.Sorted(maps.Keys(p.options)) {
		if p.options[o] && !w.supports(o) {
			refuse(w, o)
		}
	}
	w.writeConfig()
	w.expect(w.command("init"), 0)
	w.cleanups = append(w.cleanups, w.kill)
}

func (s *site) createDatabase(w *world) {
	if s.postgres == nil {
		pg, err := servers.Postgres(w.ctx, slices.Max(servers.PostgresVersions()), servers.PostgresOptions{
			Settings: map[string]string{"shared_buffers": "16MB"},
		})
		w.check(err)
		s.postgres = pg
		s.t.Cleanup(func() { _ = pg.Close() })
	}
	if s.commitTimes != w.options[commitTimes] {
		s.commitTimes = w.options[commitTimes]
		w.check(s.postgres.SetConf(w.ctx, map[string]string{"track_commit_timestamp": strconv.FormatBool(s.commitTimes)}))
		w.check(s.postgres.Restart(w.ctx))
	}
	admin, err := pgx.Connect(w.ctx, s.postgres.DSN("postgres"))
	w.check(err)
	w.cleanups = append(w.cleanups, func() {
		defer admin.Close(w.ctx)
		w.await("the database is dropped with its slots", func() bool {
			_, err := admin.Exec(w.ctx, "drop database if exists "+w.name+" with (force)")
			return err == nil
		})
	})
	_, err = admin.Exec(w.ctx, "create database "+w.name+" strategy file_copy")
	w.check(err)
	w.dsn = s.postgres.DSN(w.name)
	w.db, err = pgx.Connect(w.ctx, w.dsn)
	w.check(err)
	w.cleanups = append(w.cleanups, func() { _ = w.db.Close(w.ctx) })
}

// tell adds to the story of the current step.
func (w *world) tell(format string, args ...any) {
	w.story[len(w.story)-1] += " " + fmt.Sprintf(format, args...)
}

func (w *world) violate(v model.Violation) {
	if w.broke(v.Rule) == nil {
		w.failures = append(w.failures, failure{v, slices.Clone(w.done), slices.Clone(w.story)})
	}
}

// abortable runs f, which may end with abort as a test does with Fatal.
func abortable(f func()) {
	var group sync.WaitGroup
	group.Go(f)
	group.Wait()
}

func (w *world) abort(rule, format string, args ...any) {
	w.violate(model.Violation{Rule: rule, Text: fmt.Sprintf(format, args...)})
	runtime.Goexit()
}

func (w *world) check(err error) {
	if err != nil {
		_, file, line, _ := runtime.Caller(1)
		w.abort(harness, "%s:%d: %v", file, line, err)
	}
}

// await waits for a state, as long as the bridge makes progress.
func (w *world) await(what string, reached func() bool) {
	watch, looked := patience.New(stallLimit), time.Now()
	for tick := time.Tick(40 * time.Millisecond); !reached(); <-tick {
		if time.Since(looked) < time.Second {
			continue
		}
		looked = time.Now()
		if err := watch.Observe(w.bridge.progress()); err != nil {
			w.abort(stuck, "waited in vain until %s: %v\n%s", what, err, w.bridge.output())
		}
	}
}

func (w *world) exec(sql string, args ...any) {
	_, err := w.db.Exec(w.ctx, sql, args...)
	w.check(err)
}

func query[T any](w *world, sql string, args ...any) (value T) {
	w.check(w.db.QueryRow(w.ctx, sql, args...).Scan(&value))
	return value
}
