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

	"github.com/walferry/walferry/internal/health/guard"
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
	s, p := &r.Status, &guard.Judgement{}
	if s.Progress != nil {
		*p, s.Progress = *s.Progress, p
	}
	for _, text := range []*string{&r.Reload.Error, &s.Reason, &s.Hint, &s.LastError, &s.Lost, &s.Unanswered, &p.Reason, &p.Cause, &p.Cure} {
		if len(*text) > maxText {
			*text = strings.ToValidUTF8((*text)[:maxText], "") + "…"
		}
	}
	if p.Next != nil && len(p.Next.Action) > maxText {
		p.Next = &guard.Step{Action: p.Cure, SQL: p.Next.SQL, Command: p.Next.Command}
	}
	s.Audit = nil // the store has it already
	return r
}

// lasting is the lag, in seconds, from which a reader takes it to grow until the next record.
const lasting = 5

// advance adds the age of the record to the waits that it reports.
func (r *Record) advance(now time.Time) {
	s, age := &r.Status, max(0, now.Sub(r.Written).Seconds())
	if s.Behind >= lasting || s.Behind > 0 && !s.Progress.Is(guard.Flowing) {
		s.Behind += age
	}
	if p := s.Progress; p != nil && p.Cause != "" && p.Seconds > 0 && age > r.Every {
		p.Seconds += age
		p.Reason = fmt.Sprintf("nothing has moved for %s: %s", time.Duration(p.Seconds)*time.Second, p.Cause)
	}
}
