package instance

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/state"
)

const (
	lookEvery = wait.IdlePeriod // for changes of the own status, and for requests
	beatEvery = 10 * time.Second
	// databasesPerBeat is the number of databases for which beatEvery holds. With Kafka, the bridge of each reads the records of all.
	databasesPerBeat = 10

	writeTimeout = 10 * time.Second
	retryAfter   = 2 * time.Second
	// leaveTimeout is how long a stop may wait for the store. It runs beside the drain.
	leaveTimeout = time.Second

	// A silent instance is listed for forgetAfter, or until maxSilent later ones are.
	forgetAfter = 10 * time.Minute
	maxSilent   = 5
	// driftAfter is how long configurations may differ before the log says so. They do for a moment in each reload.
	driftAfter = 10 * time.Second
)

// NoStore says why a deployment without a store lists only one instance.
const NoStore = "instances see each other through the store of the checkpoints, and this configuration has none"

// Roster is what one instance knows of a database's deployment.
type Roster struct {
	Postgres  string `json:"postgres"` // address and database
	Broker    string `json:"broker"`
	Instances List   `json:"instances"`
	Problem   string `json:"problem,omitempty"` // why other instances may be missing
	// FailingStore names the store if its last use has failed.
	FailingStore string `json:"-"`
}

// Presence keeps the record of this process for one database. Set the exported fields before the first call.
type Presence struct {
	DB        database.DB
	Log       zerolog.Logger
	Databases int // in the process
	Process   Process
	Config    string
	Status    func() monitor.Status
	Reloaded  func() Reload
	// Asked is called again and again with the ID of the stored Request, if that names this process. It must not block.
	Asked func(request string)

	mu       sync.Mutex // guards the following, which only Run changes
	postgres string
	beats    heartbeats
	rate     float64
	failed   error // of the last use of the store

	notes   state.Notes
	stored  Record               // zero until a write was tried
	counted Record               // at the last beat
	beatAt  time.Time            // when that was
	silent  map[string]time.Time // by ID: when an instance was first found silent
	drift   string
	warnAt  time.Time // when drift is to be logged; zero if it was
}

func (p *Presence) every() time.Duration {
	return beatEvery * time.Duration(1+(p.Databases-1)/databasesPerBeat)
}

func (p *Presence) record() Record {
	r := Record{Process: p.Process, Config: p.Config, Reload: p.Reloaded(), Written: time.Now().UTC(), Every: p.every().Seconds(), Status: p.Status()}
	r.Turn, r.Status.Progress = r.Status.Local.Turn, monitor.Verdict(&r.Status)
	p.mu.Lock()
	defer p.mu.Unlock()
	r.Rate = p.rate
	return r
}

// Roster may be called at any time. It asks no server.
func (p *Presence) Roster() Roster {
	own := p.record()
	p.mu.Lock()
	defer p.mu.Unlock()
	r := Roster{Postgres: p.postgres, Broker: p.DB.Broker.Traits().Name}
	switch stored := own.Status.Local.Stored; {
	case p.DB.Store == nil:
		r.Problem = NoStore
	case p.failed != nil:
		r.Problem = Unreachable(p.DB, p.failed)
		r.FailingStore = StoreName(p.DB)
	case stored == nil:
		r.Problem = Unreachable(p.DB, errors.New("it has not been read yet"))
	default:
		r.Instances = parse(stored.Instances, p.DB.CheckpointKey(), p.beats, time.Now())
	}
	r.Instances = r.Instances.With(Instance{Record: own.bounded(), Seen: own.Written, Self: true}).withoutRestarted()
	return r
}

// Unreachable says that the instances are not known, because of an error of db's store.
func Unreachable(db database.DB, err error) string {
	return "the list of instances is in " + StoreName(db) + ", which is not available: " + finding.Line(err)
}

// StoreName returns the place of db's store, with the name of the broker if that keeps it.
func StoreName(db database.DB) string {
	place := db.Store.Place()
	if _, inPostgres := db.Store.(state.Tables); !inPostgres {
		place += " of " + db.Sink.Name()
	}
	return place
}

// ErrSucceeded is the cause with which to end Run if another Presence continues its record.
var ErrSucceeded = errors.New("the record is continued")

// Run keeps the record until ctx ends, and then removes it. It returns at most leaveTimeout later, whatever the store does.
func (p *Presence) Run(ctx context.Context) {
	if cfg, err := p.DB.ConnConfig(); err == nil {
		p.update(func() { p.postgres = net.JoinHostPort(cfg.Host, fmt.Sprint(cfg.Port)) + "/" + cfg.Database })
	}
	if p.DB.Store == nil {
		return
	}
	writing, done := context.WithCancel(context.WithoutCancel(ctx)) // an interrupted write could arrive after the removal
	defer done()
	go func() {
		defer done()
		defer p.disconnect()
		p.keep(ctx, writing)
		if p.notes != nil && !errors.Is(context.Cause(ctx), ErrSucceeded) {
			_ = p.notes.Put(writing, p.key(), nil) // else another instance removes it
		}
	}()
	<-ctx.Done()
	wait.For(writing, leaveTimeout)
}

func (p *Presence) key() string { return keyOf(p.Process.ID, p.DB.CheckpointKey()) }

func (p *Presence) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
}

func (p *Presence) keep(ctx, writing context.Context) {
	changes := rate.NewLimiter(rate.Every(beatEvery/2), 20) // sessions may fail several times a second
	for ; ctx.Err() == nil; wait.Tick(ctx, lookEvery) {
		r := p.record()
		if r.Status.Local.ForeignFile && p.stored.ID == "" {
			return
		}
		stored := r.Status.Local.Stored
		if stored == nil || !stored.SetUp || r.Status.State == monitor.Starting && p.stored.ID == "" {
			continue
		}
		if request := RequestIn(stored.Instances, p.DB.CheckpointKey()); slices.Contains(request.Instances, r.ID) {
			p.Asked(request.ID)
		}
		beat := time.Since(p.beatAt) >= p.every()
		if beat {
			p.count(&r)
		}
		if !beat && p.failed == nil && (r.gist() == p.stored.gist() || !changes.Allow()) {
			continue
		}
		err := p.store(writing, r, stored.Instances)
		p.update(func() { p.failed = err })
		if err != nil {
			p.Log.Debug().Err(err).Msg("the record of this instance cannot be stored")
			p.disconnect()
			wait.For(ctx, retryAfter)
		}
	}
}

// count sets the rate of events since the last beat.
func (p *Presence) count(r *Record) {
	if p.counted.ID != "" {
		r.Rate = float64(r.Status.Events-p.counted.Status.Events) / time.Since(p.beatAt).Seconds()
	}
	p.counted = *r
	p.beatAt = time.Now()
	p.update(func() { p.rate = r.Rate })
}

// store gives a sign of life, and looks after the records of the others.
func (p *Presence) store(ctx context.Context, r Record, values state.Values) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	if p.notes == nil {
		notes, err := state.SharedNotes(p.DB.Store)
		if err != nil {
			return err
		}
		p.notes = notes
	}
	heartbeater, hasHeartbeat := p.notes.(state.Heartbeater)
	if hasHeartbeat {
		if err := heartbeater.Heartbeat(ctx, p.key()); err != nil {
			return err
		}
	}
	if !hasHeartbeat || p.failed != nil || values[p.key()] == nil || r.gist() != p.stored.gist() || r.figures() != p.stored.figures() {
		value, err := json.Marshal(r.bounded())
		if err != nil {
			return err
		}
		p.stored = r
		if err := p.notes.Put(ctx, p.key(), value); err != nil {
			return err
		}
	}
	beats, err := readHeartbeats(ctx, p.notes, values, p.DB.CheckpointKey())
	if err != nil {
		return err
	}
	p.update(func() { p.beats = beats })
	all := parse(values, p.DB.CheckpointKey(), beats, time.Now())
	if all.Find(func(i Instance) bool { return i.ID == r.ID && i.Silent }) != nil { // the values are out of date
		return nil
	}
	all = all.With(Instance{Record: r, Seen: r.Written})
	p.logDrift(all.withoutRestarted().Drift())
	return p.forget(ctx, all)
}

// forget removes the records of silent and of restarted instances. One that comes back stores its record again.
func (p *Presence) forget(ctx context.Context, all List) error {
	before := p.silent
	p.silent = map[string]time.Time{}
	for _, i := range slices.Backward(all) {
		since := cmp.Or(before[i.ID], time.Now())
		restarted := all.restarted(i)
		recent := len(p.silent) < maxSilent && time.Since(since) < forgetAfter
		switch {
		case !i.Silent && !restarted:
		case recent && !restarted:
			p.silent[i.ID] = since
		default:
			if err := p.notes.Put(ctx, keyOf(i.ID, p.DB.CheckpointKey()), nil); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *Presence) logDrift(drift string) {
	switch {
	case drift != p.drift:
		p.drift, p.warnAt = drift, time.Now().Add(driftAfter)
	case drift != "" && !p.warnAt.IsZero() && !time.Now().Before(p.warnAt):
		p.warnAt = time.Time{}
		p.Log.Warn().Str("hint", "give them the same file, and run `walferry reload`").Msg(drift)
	}
}

func (p *Presence) disconnect() {
	if p.notes != nil {
		p.notes.Close()
		p.notes = nil
	}
}
