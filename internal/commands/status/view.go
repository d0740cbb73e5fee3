package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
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
	lacksStore := v.storeErr != nil && told.Is(flow.Flowing)
	lacksHolder := v.held() && !holds && told.Is(flow.Unknown)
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
func (v *View) behind(p *flow.Judgement, waits bool, note *halt.PoisonNote) *float64 {
	leads, seconds := v.Running != nil && v.Running.Role == "leader", 0.0
	if v.Running != nil {
		seconds = v.Running.Behind
	}
	switch {
	case !waits:
		return new(0.0)
	case note != nil && !note.Waiting.IsZero():
		return new(max(0, time.Since(note.Waiting).Seconds()))
	case leads && !p.Is(flow.Stalled):
		return new(seconds + v.unseen().Seconds())
	case p.Is(flow.Flowing):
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

// inquiry is the verdict of a command, and what it has found on the way.
type inquiry struct {
	flow.Assessment
	source source.Status
	err    error            // of the source
	note   *halt.PoisonNote // about the event at which the last instance has ended, or nil
	// otherStop is why a bridge with another configuration has ended, or nil. The file may have been corrected since.
	otherStop *halt.Stop
}

// Assess returns the verdict, which is never nil, and what endangers the slot. Only the first call asks the servers, which may take seconds.
func (v *View) Assess(ctx context.Context) flow.Assessment { return v.inquire(ctx).Assessment }

func (v *View) inquire(ctx context.Context) *inquiry {
	if v.inquiry != nil {
		return v.inquiry
	}
	found := &inquiry{}
	found.source, found.err = v.DB.Source().Status(ctx, v.Running)
	if !found.source.Readable() {
		found.source.Look.Problem = found.err.Error()
		found.source.Look.Waits = true
	}
	q := &flow.Inquiry{Look: found.source.Look, Paused: v.Pause != nil, Silent: v.silentHolder()}
	q.TwoPrimaries = v.twoPrimaries(ctx)
	q.OldPrimary = v.oldPrimary(ctx)
	if leader := v.Instances.Live().Find(instance.Instance.Leads); leader != nil {
		q.Leader = leader.Name()
	}
	if v.storeErr != nil {
		q.Store = &flow.Outage{Name: v.DB.Store.Place(), Error: finding.Line(v.storeErr)}
	}
	facts := flow.Facts{Deployment: database.DeploymentOf(v.DB), Inquiry: q, Pause: v.Pause}
	if s := v.Running; s != nil {
		facts.Told = s.Progress
		facts.Instance = &flow.Instance{Leads: s.Role == "leader", EventFails: s.Failing != ""}
		q.ToldOfLoss = s.State == monitor.SlotLost || s.State == monitor.InGap
	}
	mayBeOnAnotherServer := q.Dropped && !q.ToldOfLoss
	instanceChecks := v.Running != nil && v.Running.State != monitor.Paused && !mayBeOnAnotherServer
	nobodyChecks := q.Holder == "" && !instanceChecks
	switch {
	case !nobodyChecks, v.classOf(found.err) == bridge.Retry:
	case wiring.LacksAccess(v.storeErr):
		q.Refused = v.storeErr.Error()
	case v.storeErr == nil:
		found.note = v.openNote(ctx)
		v.checkStart(ctx, found.note, q)
		q.Stop, found.otherStop = v.lastStop()
	}
	if flow.NeedsBroker(facts) {
		q.Broker = v.brokerOutage(ctx)
	}
	found.Assessment = flow.Assessment{Progress: flow.Judge(facts), Room: found.source.Room, HeldBackBy: found.source.HeldBackBy}
	v.inquiry = found
	return found
}

// explain returns err, which must not be nil, as a bridge would report it.
func (v *View) explain(err error) *bridge.Error {
	explained, _ := errors.AsType[*bridge.Error](bridge.Explain(v.DB.Database.Name, err))
	return explained
}

// classOf returns "" for nil.
func (v *View) classOf(err error) bridge.Class {
	if err == nil {
		return ""
	}
	return v.explain(err).Class
}

// checkStart notes in q where a bridge that starts now would halt. note is that of openNote.
func (v *View) checkStart(ctx context.Context, note *halt.PoisonNote, q *flow.Inquiry) {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	damage, err := database.Inspect(ctx, v.DB)
	if damage != nil {
		err = damage.Cause
	}
	if wiring.LacksAccess(err) {
		q.Refused = err.Error()
	}
	// An error without advice, such as a timeout, may be that of this command alone.
	certain := damage != nil || (match.Of[*hint.Error](err) && q.Refused == "")
	switch {
	case v.classOf(err) == bridge.Gap:
		q.Start = damage.Halt("there is a gap: "+err.Error(), v.explain(err).Hint)
		q.Start.OtherCluster = q.Start.OtherCluster || replication.IsOtherCluster(err)
	case certain:
		q.Start = damage.Halt(err.Error(), v.explain(err).Hint)
	case note != nil && !note.Unproven:
		q.Start = halt.Facts(v.DB, note)
	case err != nil:
		q.Unchecked = err.Error()
	}
}

// lastStop returns why the last bridge has ended: as own if it had the configuration of this command, and otherwise as other.
func (v *View) lastStop() (own *flow.Halt, other *halt.Stop) {
	stop := halt.StopIn(v.values, v.DB.CheckpointKey())
	if stop == nil || stop.Config != config.Fingerprint(v.cfg, v.DB.Database) {
		return nil, stop
	}
	return &flow.Halt{Reason: stop.String(), Hint: stop.Hint}, nil
}

// openNote returns the stored note about the event at which an earlier `walferry run` has ended, unless a person has decided on it.
func (v *View) openNote(ctx context.Context) *halt.PoisonNote {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	p, err := halt.Read(ctx, v.DB)
	if err != nil {
		return nil
	}
	return halt.Open(p)
}

// silentHolder returns the instance that holds the source, if it is silent.
func (v *View) silentHolder() *flow.Silent {
	silent := v.Instances.Find(func(i instance.Instance) bool { return i.Silent && v.held() && i.Holds(*v.hold) })
	if silent == nil {
		return nil
	}
	return &flow.Silent{Name: silent.Name(), Overdue: time.Since(v.moved()).Seconds() > silent.Every}
}

// brokerOutage returns why the broker does not answer this command, or nil.
func (v *View) brokerOutage(ctx context.Context) *flow.Outage {
	b, canTell := v.DB.Broker.(broker.Checked)
	hasJustAnswered := v.values != nil && v.storeInBroker
	if !canTell || hasJustAnswered || ctx.Err() != nil {
		return nil
	}
	if v.Broker == nil {
		ctx, cancel := context.WithTimeout(ctx, serverTimeout)
		defer cancel()
		v.Broker = new(b.Check(ctx, v.cfg, nil))
	}
	if err := v.Broker.Outage(); err != nil {
		return &flow.Outage{Name: v.DB.Sink.Name(), Error: finding.Line(err), Hint: v.explain(err).Hint}
	}
	return nil
}

// twoPrimaries returns flow.Inquiry.TwoPrimaries.
func (v *View) twoPrimaries(ctx context.Context) *flow.Refusal {
	two := v.DB.PG.Look(ctx).TwoPrimaries()
	if two == nil {
		return nil
	}
	return &flow.Refusal{Reason: two.Error(), Hint: two.Hint()}
}

// oldPrimary returns flow.Inquiry.OldPrimary. A leader that holds the source has made that check itself.
func (v *View) oldPrimary(ctx context.Context) *flow.Refusal {
	history := v.DB.HistoryIn(v.values)
	hadPromotion := history.Timeline.ID > 1
	hasLeader := v.held() && v.Running != nil && v.Running.Role == "leader"
	if !hadPromotion || hasLeader {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	err := v.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		server, err := v.DB.Source().ReadServer(ctx, conn)
		if err != nil {
			return err
		}
		id, err := pg.ReadTimelineID(ctx, conn.PgConn())
		if err != nil {
			return err
		}
		return history.Check(ctx, pg.TargetOf(conn), pg.Timeline{SystemID: server.SystemID, ID: id})
	})
	if !wiring.IsOldPrimary(err) { // the source reports other errors
		return nil
	}
	return &flow.Refusal{Reason: err.Error(), Hint: v.explain(err).Hint}
}

func (v *View) report(ctx context.Context, local Local, version string) Report {
	name := v.DB.Database.Name
	r := Report{
		Database: name, Bridge: Of(local.statuses, name), Pause: v.Pause, Instances: v.Instances, Unlisted: v.Unlisted, Running: v.Running, Speaker: v.Speaker,
	}
	for _, f := range v.Findings(version) {
		r.Warnings = append(r.Warnings, instance.Sentence(f))
	}
	if gaps := source.OpenGaps(v.values, v.DB.CheckpointKey()); len(gaps) > 0 {
		r.Warnings = append(r.Warnings, fmt.Sprintf("%s (hint: %s)", source.GapAccepted, source.HowToCloseGaps(gaps)))
	}
	r.LostWAL = v.LostWAL()
	for _, lost := range r.LostWAL {
		r.Warnings = append(r.Warnings, fmt.Sprintf("%s (hint: %s)", lost, state.LostWALHint))
	}
	r.omitSettledLoss(ctx, v)
	r.judge(ctx, v)
	r.findLeftovers(ctx, v)
	r.findReplays(ctx, v)
	r.compareFile(ctx, v)
	r.IgnoredTopics = v.DB.Database.Ignore.Topics
	r.FormerlyIgnored = ignored.FormerIn(v.DB, v.values).Report(ctx)
	if v.DB.Database.Audit && v.storeErr == nil {
		r.Audit = audit.StoredReport(v.values, v.DB.CheckpointKey())
	}
	if r.Audit == nil && r.Bridge != nil {
		r.Audit = r.Bridge.Audit
	}
	if local.err != nil && len(v.Instances.Live()) == 0 {
		r.Errors = append(r.Errors, "no running walferry answers: "+local.err.Error())
	}
	return r
}

// countLetters counts the dead letters. If that takes too long, it returns the last count of a running bridge, or nil.
func (v *View) countLetters(ctx context.Context) *monitor.Undelivered {
	if v.storeErr == nil {
		if c, err := delivery.Count(ctx, v.DB, nil); err == nil {
			return &monitor.Undelivered{DeadLetters: c.Open, ParkedKeys: len(c.Keys)}
		}
	}
	return cmp.Or(v.Running, &monitor.Status{}).Undelivered
}
