// Package instance lets the processes of a deployment see each other, and lets commands see them. Each `walferry run` keeps one [Record] beside the
// checkpoint of each of its databases. Records are written without fencing, and never allow anybody to publish. They can only hold a recovery
// back: see [Claims].
//
// Traps:
//   - A killed process leaves its record, and a frozen one keeps its connections. So an instance counts only while it gives signs of life.
//   - `walferry status` may only read, so it cannot ask the instances to answer.
//   - A write to Postgres makes WAL, which the slot keeps during a halt. There, the sign of life is a state.Heartbeater.
//   - A record lags. Only the source can tell who holds it.
//   - Earlier versions keep no record, so the holder of the source may be unlisted.
package instance

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// Process describes a `walferry run`.
type Process struct {
	ID      string    `json:"id"` // random, and new with each start
	Host    string    `json:"host"`
	PID     int       `json:"pid"`
	Admin   string    `json:"admin,omitempty"` // admin.listen, with Host if that has all interfaces
	Version string    `json:"version"`
	Started time.Time `json:"started"`
}

// ThisProcess describes the caller, whose admin server is at listen.
func ThisProcess(version, listen string) Process {
	name, _ := os.Hostname() // the ID identifies the process
	host, port, err := net.SplitHostPort(listen)
	if err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		listen = net.JoinHostPort(name, port)
	}
	return Process{ID: rand.Text()[:12], Host: name, PID: os.Getpid(), Admin: listen, Version: version, Started: time.Now().UTC()}
}

// Name names the process for people.
func (p Process) Name() string { return fmt.Sprintf("pid %d on %s", p.PID, p.Host) }

// Record is what an instance stores about its work for one database.
type Record struct {
	Process
	Config  string         `json:"config"` // see config.Fingerprint
	Reload  Reload         `json:"reload,omitzero"`
	Turn    string         `json:"turn,omitempty"` // see monitor.Local
	Rate    float64        `json:"events_per_second"`
	Written time.Time      `json:"written"`
	Every   float64        `json:"every_seconds"` // the time between two signs of life
	Status  monitor.Status `json:"bridge"`        // its Progress is that of monitor.Verdict
}

// Reload is the result of an instance's last reload.
type Reload struct {
	Time  time.Time `json:"time,omitzero"`
	Error string    `json:"error,omitempty"`
	// Impossible says that the process has no file to read again, so Error is no fault of its configuration.
	Impossible bool   `json:"impossible,omitempty"`
	Request    string `json:"request,omitempty"` // the ID of the last Request that is answered
	// Restarted says that the reload has started this database's bridge again. The fingerprint does not show a change of an address or a secret.
	Restarted bool `json:"restarted,omitempty"`
}

// Failed reports whether the instance has refused its file.
func (r Reload) Failed() bool { return r.Error != "" && !r.Impossible }

// Request asks instances to reload. It names them, so that a process which starts later ignores it without comparing clocks.
type Request struct {
	ID        string   `json:"id"`
	Instances []string `json:"instances"`
}

// RequestIn returns the stored request, which is zero if there is none.
func RequestIn(values state.Values, base string) (r Request) {
	_ = json.Unmarshal(state.ReloadKey.In(values, base), &r) // one that cannot be read asks nobody
	return r
}

// Instance is a record as a reader sees it.
type Instance struct {
	Record
	Seen time.Time `json:"seen"` // its last sign of life
	// Silent says that it was killed, hangs, or does not reach the store. Its record is then out of date.
	Silent bool `json:"silent,omitempty"`
	Self   bool `json:"self,omitempty"` // it has answered itself, and not through the store

	disconnected bool // the store has heartbeats, and none of this instance
}

func (i Instance) String() string {
	return fmt.Sprintf("%s: %s, admin %s, version %s, configuration %s", i.Name(), i.Doing(), cmp.Or(i.Admin, "off"), i.Version, i.Config)
}

// Is reports whether both are the same process.
func (i Instance) Is(other Instance) bool { return i.ID == other.ID }

// Holds reports whether the instance, or its last session, has this hold on the source.
func (i Instance) Holds(h source.Hold) bool {
	return i.Turn != "" && (i.Turn == h.Turn || i.Turn == h.Holder)
}

// Leads reports whether the instance says that it publishes.
func (i Instance) Leads() bool { return i.Status.Role == "leader" }

// Doing says in a few words what the instance does.
func (i Instance) Doing() string {
	switch {
	case i.Silent:
		return "silent since " + i.Seen.UTC().Format(time.RFC3339)
	case i.Leads():
		return "leader"
	}
	return monitor.Name(i.Status.State)
}

// maxText limits each text of a record that may come from a server or a file, in bytes.
const maxText = 2000

// bounded returns r as it is stored.
func (r Record) bounded() Record {
	s, p := &r.Status, &flow.Judgement{}
	if s.Progress != nil {
		*p, s.Progress = *s.Progress, p
	}
	for _, text := range []*string{&r.Reload.Error, &s.Reason, &s.Hint, &s.LastError, &s.Lost, &s.Unanswered, &p.Reason, &p.Cause, &p.Cure} {
		if len(*text) > maxText {
			*text = strings.ToValidUTF8((*text)[:maxText], "") + "…"
		}
	}
	if p.Next != nil && len(p.Next.Action) > maxText {
		p.Next = &flow.Step{Action: p.Cure, SQL: p.Next.SQL, Command: p.Next.Command}
	}
	s.Audit = nil // the store has it already
	return r
}

// lasting is the lag, in seconds, from which a reader takes it to grow until the next record.
const lasting = 5

// advance adds the age of the record to the waits that it reports.
func (r *Record) advance(now time.Time) {
	s, age := &r.Status, max(0, now.Sub(r.Written).Seconds())
	if s.Behind >= lasting || s.Behind > 0 && !s.Progress.Is(flow.Flowing) {
		s.Behind += age
	}
	if p := s.Progress; p != nil && p.Cause != "" && p.Seconds > 0 && age > r.Every {
		p.Seconds += age
		p.Reason = fmt.Sprintf("nothing has moved for %s: %s", time.Duration(p.Seconds)*time.Second, p.Cause)
	}
}

// replaces reports whether i has taken the address or the source of another instance, which has given no sign of life since.
func (i Instance) replaces(old Instance, now time.Time) bool {
	hasSource := i.Leads() && old.Leads() && i.Status.Since.After(old.Seen) && now.Sub(i.Status.Since) > handOver
	return !i.Is(old) && (i.tookAddressOf(old) || hasSource)
}

func (i Instance) tookAddressOf(old Instance) bool {
	sameAddress := old.Admin != "" && i.Admin == old.Admin && i.Host == old.Host
	return sameAddress && !i.Is(old) && i.Started.After(old.Seen)
}

// rank is higher the more an instance knows, and 0 if its record says nothing about the present.
func (i Instance) rank(hold *source.Hold) int {
	p, held := i.Status.Progress, hold != nil && hold.Holder != ""
	outdated := !i.Self && hold != nil && (i.Leads() || held && i.Status.State.Halted())
	switch {
	case i.Self && i.Leads():
		return 7
	case held && i.Holds(*hold), hold == nil && i.Leads():
		return 6
	case outdated:
		return 0
	case i.Status.State.Halted():
		return 5
	case p.Is(flow.Stalled) && p.Side != flow.Other && p.Side != flow.Bridge:
		return 4
	case p.Alarming() && p.Side == flow.Bridge && !held && (hold != nil || i.Self):
		return 3
	case p.Is(flow.Stalled) && (held || i.Self):
		return 2
	case i.Self:
		return 1
	}
	return 0
}

// gist changes when others must learn of it at once.
func (r Record) gist() string {
	s, p := r.Status, cmp.Or(r.Status.Progress, &flow.Judgement{})
	return fmt.Sprintln(s.State, s.Ready, s.Hint, s.Lost, s.Behind >= lasting, p.Verdict, p.Side, r.Turn, r.Reload)
}

// figures changes when the bridge works. It has nothing that time changes, or the WAL of a record.
func (r Record) figures() string {
	s, p := r.Status, cmp.Or(r.Status.Progress, &flow.Judgement{})
	return fmt.Sprintln(s.Events, s.IgnoredEvents, s.DeadLetters, s.Inflight, r.Rate, p.Cause, s.Ignored.All(), s.Pruned.Failed(), s.Pruned.Remaining(),
		s.Synchronous, s.CatchUp.String(), cmp.Or(s.Retention, &monitor.RetentionStatus{}).Problem)
}
