package sequences

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/test/integration/commands/sequences/model"
)

// stallLimit is how long a wait may go without progress. It is longer than the Kafka transaction of a killed process stays open.
const stallLimit = 90 * time.Second

// A worker plays one sequence after another. Workers share the brokers, but each has its Postgres: WAL and transaction IDs belong to the
// whole server, so a seed would depend on its neighbors.
type worker struct {
	t           *testing.T
	brokers     map[string]func(*world) broker
	sources     map[string]func(*world) source
	admin       string // where its bridges listen
	postgres    *servers.PG
	version     string
	commitTimes bool
}

// A world is the database, the topics and the walferry of one sequence. The steps are functions that act on its parts.
type world struct {
	ctx       context.Context
	name, dir string
	options   options // one map for all parts
	model     *model.Model
	story     *story
	db        *database
	broker    broker
	config    *configFile
	cli       *cli
	observer  *observer
	gaps      *gaps
	bridge    *bridge

	rewriting *rewriting // waits for its command
	cleanups  []func()
}

// newWorld connects the parts. What needs a server, and so can fail, is left to build.
func (s *worker) newWorld(p plan) *world {
	w := &world{
		ctx: s.t.Context(), name: fmt.Sprintf("s%d_%08x", p.seed, rand.Uint32()), dir: s.t.TempDir(), options: maps.Clone(p.options),
		model: &model.Model{}, story: &story{tally: map[string]int{}}, gaps: &gaps{},
	}
	w.db = &database{ctx: w.ctx, story: w.story, model: w.model, options: w.options, payload: "payload", ages: map[int]time.Duration{}}
	w.config = &configFile{story: w.story, options: w.options, db: w.db, path: filepath.Join(w.dir, "walferry.yaml"), name: w.name, admin: s.admin}
	w.cli = &cli{ctx: w.ctx, story: w.story, configPath: w.config.path, dir: w.dir, admin: s.admin}
	w.observer = &observer{story: w.story, model: w.model, options: w.options, db: w.db, cli: w.cli, positions: map[string]int{}}
	w.bridge = &bridge{story: w.story, model: w.model, options: w.options, db: w.db, cli: w.cli, observer: w.observer, gaps: w.gaps}
	w.db.typePrefix = either(w.options[topicByValue], w.name+".events.", "")
	w.db.onCommit = w.observer.invalidate
	return w
}

// play runs a plan to its end, or until the rule is broken.
func (s *worker) play(p plan, rule string) *story {
	w := s.newWorld(p)
	abortable(func() {
		s.build(w, p)
		for _, step := range p.steps {
			if w.story.broke(rule) == nil {
				w.story.begin(step)
				do(w, step)
			}
		}
	})
	for _, cleanup := range slices.Backward(w.cleanups) {
		abortable(cleanup)
	}
	return w.story
}

func (s *worker) build(w *world, p plan) {
	if s.brokers[p.broker] == nil || s.sources[p.source] == nil {
		w.story.abort(harness, "there is no broker %q, or no source %q", p.broker, p.source)
	}
	s.createDatabase(w)
	w.broker, w.db.source = s.brokers[p.broker](w), s.sources[p.source](w)
	w.config.broker, w.observer.broker = w.broker, w.broker
	maps.DeleteFunc(w.options, func(o option, _ bool) bool { return !w.config.supports(o) })
	w.story.lines = []string{fmt.Sprintf("  %s to %s %s", p.source, p.broker, w.options)}
	w.model.Compacted, w.model.ExactlyOnce, w.model.Readable = w.options[compacted], w.options[exactlyOnce], w.broker.readable()
	w.db.createTable().known = true
	if w.options[twoTenants] {
		w.db.createTable().known = true
	}
	for _, o := range slices.Sorted(maps.Keys(p.options)) {
		if p.options[o] && !w.config.supports(o) {
			refuse(w, o)
		}
	}
	w.config.write()
	w.story.expect(w.command("init"), 0)
	w.cleanups = append(w.cleanups, w.bridge.kill)
}

func (s *worker) createDatabase(w *world) {
	if version := w.options.postgresVersion(); version != s.version {
		if s.postgres != nil {
			w.story.check(s.postgres.Close())
		}
		pg, err := servers.Postgres(w.ctx, version, servers.PostgresOptions{
			Settings: map[string]string{"shared_buffers": "16MB"},
		})
		w.story.check(err)
		s.postgres = pg
		s.version = version
		s.commitTimes = false
		s.t.Cleanup(func() { _ = pg.Close() })
	}
	if s.commitTimes != w.options[commitTimes] {
		s.commitTimes = w.options[commitTimes]
		w.story.check(s.postgres.SetConf(w.ctx, map[string]string{"track_commit_timestamp": strconv.FormatBool(s.commitTimes)}))
		w.story.check(s.postgres.Restart(w.ctx))
	}
	admin, err := pgx.Connect(w.ctx, s.postgres.DSN("postgres"))
	w.story.check(err)
	w.cleanups = append(w.cleanups, func() {
		defer admin.Close(w.ctx)
		w.bridge.await("the database is dropped with its slots", func() bool {
			_, err := admin.Exec(w.ctx, "drop database if exists "+w.name+" with (force)")
			return err == nil
		})
	})
	_, err = admin.Exec(w.ctx, "create database "+w.name+" strategy file_copy")
	w.story.check(err)
	w.db.dsn = s.postgres.DSN(w.name)
	w.db.conn, err = pgx.Connect(w.ctx, w.db.dsn)
	w.story.check(err)
	w.cleanups = append(w.cleanups, func() { _ = w.db.conn.Close(w.ctx) })
}

func (w *world) command(name string, args ...string) result {
	w.db.deleteDiscarded()
	if w.rewriting != nil && strings.HasPrefix(name, w.rewriting.command) {
		return w.commandDuringRewrites(name, args...)
	}
	return w.cli.recorded(name, args...)
}

// exits adds to the exit codes of a command those that the world gives it a reason for.
func (w *world) exits(codes ...int) []int {
	if w.bridge.mayHalt() {
		codes = append(codes, exitPoison)
	}
	if w.gaps.disturbed {
		codes = append(codes, exitError, exitSlotLost, exitGap)
	}
	return codes
}

// makeRoom is bridge.rest for a command that publishes by itself.
func (w *world) makeRoom() string {
	state := w.bridge.rest()
	if !w.broker.shared() {
		w.bridge.stop()
	}
	return state
}

// reconfigure makes a change, writes the configuration, and restarts the bridge if there is one.
func (w *world) reconfigure(change func()) {
	state := w.bridge.rest()
	w.bridge.stop()
	change()
	w.config.write()
	if state != down {
		w.bridge.run()
	}
}
