package status

import (
	"context"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// View is what the instances of a deployment say about one database. `status` and `doctor` both draw their verdict from it.
type View struct {
	// DB is the database. If its store has not answered, it is not asked again.
	DB        database.DB
	Instances instance.List
	Unlisted  string // why instances may be missing, or ""
	// Running is the status of the instance that knows best whether events move, or nil. Speaker names that instance, if it has a record.
	Running *monitor.Status
	Speaker string
	Pause   *state.Pause
	// Broker is the result of the check of the broker. If the caller has none, the broker is checked when that is needed.
	Broker *finding.Broker

	cfg           *config.Config
	values        state.Values
	storeErr      error
	storeInBroker bool
	hold          *source.Hold // nil if Postgres has not told
	seen          time.Time    // the last sign of life of Speaker, unless it has answered itself
	inquiry       *inquiry     // nil until it is needed
}

// Local is what the process at admin.listen says.
type Local struct {
	statuses []monitor.Status
	rosters  map[string]instance.Roster
	err      error
}

// AskLocal asks the process at listen. Commands never connect to the addresses in the store.
func AskLocal(listen string) (l Local) {
	l.statuses, l.err = Running(listen)
	if l.err == nil {
		_ = ask(listen, "/instances", &l.rosters) // an earlier version has no such page
	}
	return l
}

// Look reads the store of db, and asks who holds its source.
func Look(ctx context.Context, cfg *config.Config, db database.DB, local Local) *View {
	return LookAfter(ctx, cfg, db, local, nil)
}

// LookAfter is Look with the result of the check of the broker, which may be nil. A broker that has not answered is not asked for the store.
func LookAfter(ctx context.Context, cfg *config.Config, db database.DB, local Local, checked *finding.Broker) *View {
	_, inPostgres := db.Store.(state.Tables)
	v := &View{DB: db, Broker: checked, cfg: config.For(cfg, db.Database), storeInBroker: db.Store != nil && !inPostgres}
	var reading sync.WaitGroup
	reading.Go(func() { v.readStore(ctx) })
	v.hold = db.PeekHold(ctx)
	reading.Wait()

	own := Of(local.statuses, db.Database.Name)
	if self := local.rosters[db.Database.Name].Instances.Find(func(i instance.Instance) bool { return i.Self }); self != nil {
		v.Instances = v.Instances.With(*self)
	}
	v.Pause = state.PauseOf(v.values, db.CheckpointKey())
	if v.values == nil && own != nil {
		v.Pause = own.Pause
	}
	holds := false
	switch speaker := v.Instances.Speaker(v.hold); {
	case speaker != nil:
		v.Running, v.Speaker, holds = &speaker.Status, speaker.Name(), v.held() && speaker.Holds(*v.hold)
		if !speaker.Self {
			v.seen = speaker.Seen
		}
	case own != nil:
		v.Running = new(*own)
		v.Running.Progress = monitor.Verdict(own)
	default:
		return v
	}
	told := v.Running.Progress
	lacksStore := v.storeErr != nil && told.Is(guard.Flowing)
	lacksHolder := v.held() && !holds && told.Is(guard.Unknown)
	knowsLess := v.Running.Role != "leader" && (lacksStore || lacksHolder)
	hasOtherSlot := db.Database.Slot != "" && v.Running.Slot != db.Database.Slot && !v.Running.State.Halted()
	if knowsLess || hasOtherSlot {
		v.Running.Progress = nil
	}
	return v
}

func (v *View) held() bool { return v.hold != nil && v.hold.Holder != "" }

// serverTimeout is how long a command waits for the store, and for the broker.
const serverTimeout = 6 * time.Second

func (v *View) readStore(ctx context.Context) {
	if v.DB.Store == nil {
		v.Unlisted = instance.NoStore
		return
	}
	if v.storeInBroker && v.Broker != nil {
		v.storeErr = v.Broker.Outage()
	}
	for again := v.storeErr == nil; again; {
		attempt, cancel := context.WithTimeout(ctx, serverTimeout)
		v.values, v.Instances, v.storeErr = instance.Read(attempt, v.DB)
		cancel()
		deadline, limited := ctx.Deadline()
		leavesTime := !limited || time.Until(deadline) > 3*serverTimeout // for the other servers
		again = match.Of[*state.StillReadingError](v.storeErr) && leavesTime && ctx.Err() == nil
	}
	if v.storeErr != nil {
		v.Unlisted = instance.Unreachable(v.DB, v.storeErr)
		v.DB.Store = unreadable{v.DB.Store, v.storeErr}
	}
}

// LacksBroker reports whether the store cannot be read because the broker that keeps it cannot be reached.
func (v *View) LacksBroker() bool {
	hasOutage := v.Broker != nil && v.Broker.Outage() != nil
	return v.storeInBroker && (hasOutage || match.Of[*hint.ContactError](v.storeErr))
}

// unreadable is a store that fails at once.
type unreadable struct {
	state.Store
	err error
}

func (u unreadable) Read(context.Context) (state.Values, error) { return nil, u.err }

// Findings returns what is wrong with the instances. version is that of the command.
func (v *View) Findings(version string) finding.List {
	found, file := v.Instances.Findings(), config.Fingerprint(v.cfg, v.DB.Database)
	if i := v.Instances.Live().Find(func(i instance.Instance) bool { return i.Version == version && i.Config != file }); i != nil && v.Instances.Drift() == "" {
		found.Add(finding.Note, instance.Check, "the running configuration, "+i.Config+", is not that of this command, "+file,
			"a change of the file may not be in effect", "if the instances have this file, run", "walferry reload")
	}
	if v.Unlisted == "" && v.held() && v.Instances.Find(func(i instance.Instance) bool { return i.Holds(*v.hold) }) == nil {
		found.Add(finding.Note, instance.Check, "the holder of the source is not listed: "+v.hold.Holder, "it has just started, or is an earlier version")
	}
	return found
}

// LostWAL returns the published WAL that promotions have discarded recently.
func (v *View) LostWAL() state.LostRanges {
	return state.LostRangesIn(v.values, v.DB.CheckpointKey()).Recent()
}

// behind returns for how many seconds events have waited, or nil if that is not known. note is that of a halt which no instance reports, or nil.
func (v *View) behind(p *guard.Judgement, waits bool, note *halt.PoisonNote) *float64 {
	leads, seconds := v.Running != nil && v.Running.Role == "leader", 0.0
	if v.Running != nil {
		seconds = v.Running.Behind
	}
	switch {
	case !waits:
		return new(0.0)
	case note != nil && !note.Waiting.IsZero():
		return new(max(0, time.Since(note.Waiting).Seconds()))
	case leads && !p.Is(guard.Stalled):
		return new(seconds + v.unseen().Seconds())
	case p.Is(guard.Flowing):
		return nil
	}
	for _, i := range v.Instances.Live() {
		seconds = max(seconds, i.Status.Behind)
	}
	if seconds > 0 {
		return new(max(seconds, p.Seconds))
	}
	if moved := v.moved(); !moved.IsZero() {
		return new(max(time.Since(moved).Seconds(), p.Seconds))
	}
	return nil
}

// moved returns when progress was last stored, or the zero time.
func (v *View) moved() time.Time {
	passed, _ := v.DB.Source().Passed(v.values) // doctor reports a checkpoint that cannot be read
	return monitor.StoredOf(v.values, v.DB.CheckpointKey(), passed).Moved
}

// unseen returns for how long the instance of Running may have been frozen. That is 0 if it has answered itself.
func (v *View) unseen() time.Duration {
	if v.seen.IsZero() {
		return 0
	}
	return max(0, min(time.Since(v.seen), time.Since(v.moved())))
}
