package checkpoint

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

// Checkpoint says how far the events of one slot are published.
type Checkpoint struct {
	Version  int    `json:"version,omitempty"`
	SystemID string `json:"system_id"` // system identifier of the Postgres cluster
	Timeline uint32 `json:"timeline"`  // the server's timeline when the checkpoint was written
	// TimelineBegan is the LSN at which the checkpoint's timeline began, 0 if it is not known.
	TimelineBegan event.LSN `json:"timeline_began,omitzero"`
	// Pos is the LSN before which Kafka has acknowledged everything.
	Pos event.LSN `json:"pos"`
	// OpenCommit, if not 0, is the commit LSN of a transaction that is partly published: its events before OpenIndex are acknowledged.
	OpenCommit event.LSN `json:"open_commit_lsn,omitzero"`
	OpenIndex  uint64    `json:"open_index,omitempty"`
	// Last is the last transaction with a published event. It distinguishes the server from a disk clone, which has the same system identifier and
	// timeline. It is zero if an older version of walferry wrote the checkpoint.
	Last Commit `json:"last,omitzero"`
	// Time is when the checkpoint was written, by our clock.
	Time time.Time `json:"time"`
	// Membership is the state of the publication when the checkpoint was written.
	Membership replication.Membership `json:"membership,omitzero"`
	// ConfiguredMessages is true if logical messages count as events only when their prefix is configured explicitly. Older versions of walferry had
	// a default prefix and did not write this field.
	ConfiguredMessages bool `json:"configured_messages,omitempty"`
	// UnknownMessages is true if the slot was adopted, and no configuration has said since whether its logical messages are events.
	UnknownMessages bool `json:"unknown_messages,omitempty"`
	// Snapshot is a result of pg_current_snapshot(). Every transaction visible in it committed before the LSN in Pos.
	Snapshot string `json:"snapshot,omitempty"`
	// Streak names the stretch of unbroken streaming that the checkpoint belongs to. A version of walferry that keeps no record of what
	// was delivered leaves it out, and so ends the stretch.
	Streak string `json:"streak,omitempty"`
	// Totals names the control totals that have each row which the checkpoint covers. A writer that keeps none leaves it out, and so ends them.
	Totals string `json:"totals,omitempty"`
}

// Commit is the JSON form of a replication.Transaction.
type Commit struct {
	LSN  event.LSN `json:"commit_lsn"`
	Time time.Time `json:"commit_time"`
}

// version is the version of the checkpoint's JSON format. Parse rejects any other version.
const version = 1

// CorruptError is a checkpoint that cannot be read.
type CorruptError struct{ Reason string }

func (e *CorruptError) Error() string { return "the checkpoint cannot be used: " + e.Reason }

// Parse reads a checkpoint. It fails with *CorruptError.
func Parse(value []byte) (*Checkpoint, error) {
	var c Checkpoint
	if err := json.Unmarshal(value, &c); err != nil {
		return nil, &CorruptError{err.Error()}
	}
	if c.Version != version || c.SystemID == "" || c.Timeline == 0 || c.Pos == 0 {
		return nil, &CorruptError{fmt.Sprintf("it has version %d, system identifier %q, timeline %d and position %s; walferry writes version %d and all of the others",
			c.Version, c.SystemID, c.Timeline, c.Pos, version)}
	}
	return &c, nil
}

// Progress returns the progress that the checkpoint stores.
func (c *Checkpoint) Progress() replication.Progress {
	p := replication.Progress{Flushed: c.Pos, Commit: c.OpenCommit, Index: c.OpenIndex, Last: replication.AnyTransaction}
	if !c.Last.Time.IsZero() {
		p.Last = replication.Transaction{Commit: c.Last.LSN, Time: c.Last.Time.UnixMicro()}
	}
	return p
}

// setProgress stores p in the checkpoint. It is the inverse of the Progress method.
func (c *Checkpoint) setProgress(p replication.Progress) {
	c.Pos, c.OpenCommit, c.OpenIndex = p.Flushed, p.Commit, p.Index
	if p.Last != replication.AnyTransaction {
		c.Last = Commit{p.Last.Commit, time.UnixMicro(p.Last.Time).UTC()}
	}
}

// ServerState is the state of the server and of the slot at the start of a session.
type ServerState struct {
	Slot       string
	SystemID   string
	Timelines  replication.Timelines
	Start      event.LSN // confirmed_flush_lsn
	WALEnd     event.LSN // pg_current_wal_insert_lsn()
	Membership replication.Membership
	// Sent is the commit LSN of the last event that an earlier session gave to the Kafka client on the checkpoint's timeline, 0 if it is
	// not known. Kafka may have more events than the checkpoint covers.
	Sent event.LSN
}

// Range is a part of the WAL, from one LSN to another.
type Range struct{ From, To event.LSN }

// Resume describes where a new replication session resumes publishing.
type Resume struct {
	// From is how far earlier sessions have published. The new session skips exactly the events that From covers.
	From replication.Progress
	// LostWAL, if not empty, is WAL that a promotion has discarded. Its events may have been published and do not exist in the database.
	LostWAL Range
	// Snapshot is the checkpoint's transaction snapshot, or empty if a promotion has discarded WAL that the checkpoint covers.
	Snapshot string
	// Doubt, if not zero, is a published transaction that the slot must resend to prove that the checkpoint belongs to this server. See Proves.
	Doubt replication.Transaction
}

// Proves reports whether the checkpoint belongs to this server (ours), and whether that is known yet (decided). The right server resends the
// unconfirmed transaction r.Doubt with the same commit LSN and time. next is the stream's next transaction, or a keepalive's WAL end with a zero
// time.
func (r *Resume) Proves(next replication.Transaction) (ours, decided bool) {
	ours = r.Doubt == next
	return ours, ours || next.Commit > r.Doubt.Commit || next.Commit == r.Doubt.Commit && next.Time != 0
}

// Refuted returns the error for a checkpoint that does not belong to this server.
func (r *Resume) Refuted(slot string, start event.LSN) error {
	return &replication.GapError{
		Slot: slot, From: start, SlotIntact: true,
		Reason: fmt.Sprintf("the checkpoint is of another copy of this server: it covers a transaction that committed at %s, at %s, and this server has none there",
			r.Doubt.Commit, time.UnixMicro(r.Doubt.Time).UTC().Format(time.RFC3339Nano)),
	}
}

// Resume compares the checkpoint with the server's state and returns where publishing resumes. If events may be missing, it returns a
// *replication.GapError, along with where to resume if the operator accepts the gap.
//
// An LSN identifies a place in the WAL only together with its timeline: after a promotion, new events may have LSNs that the old primary used for
// others (docs/adr/0008). So the resume position is capped at the end of the checkpoint's timeline.
func (c *Checkpoint) Resume(s ServerState) (Resume, error) {
	fromSlot := Resume{From: replication.Progress{Flushed: s.Start}}
	end, err := c.timelineEnd(s)
	if err != nil {
		return fromSlot, err
	}
	if end == 0 {
		return fromSlot, c.gap(s, "the server is on timeline %d, and does not tell where it left timeline %d, on which the checkpoint was written",
			s.Timelines.Current(), c.Timeline)
	}
	r := Resume{From: c.Progress(), Snapshot: c.Snapshot}
	covered := max(c.Pos, c.OpenCommit)
	if covered > end {
		r.From.Flushed, r.Snapshot = min(c.Pos, end), ""
		if r.From.Last.Commit >= end { // a promotion discarded the last published transaction, so it will never be resent
			r.From = replication.Progress{Flushed: r.From.Flushed, Last: replication.AnyTransaction}
		}
	}
	if covered > end || s.Sent >= end {
		r.LostWAL = Range{end, max(covered, s.Sent)}
	}
	if !c.isSent(s.Membership) {
		r.From.Last.Time = 0 // the last published transaction may never be resent, so no session must wait for it
	}
	if last := r.From.Last; last.Time != 0 && last.Commit >= s.Start {
		r.Doubt = last
	}
	switch changed := c.Membership.Changed(s.Membership); {
	case s.Start > r.From.Flushed:
		return fromSlot, c.gap(s, "its confirmed_flush_lsn is ahead of the checkpoint; it was recreated, somebody has advanced it, checkpoints were turned off for a while, or a copy of this server writes checkpoints under the same name")
	case max(r.From.Flushed, r.From.Commit) > s.WALEnd:
		return fromSlot, c.restored(s)
	case changed != "":
		return r, &replication.GapError{Slot: s.Slot, Reason: changed + "; that can also affect events shortly before this LSN", From: c.Pos}
	}
	return r, nil
}

// isSent reports whether the publication still has every table that the checkpoint covers. The server leaves out events of a table
// that was removed.
func (c *Checkpoint) isSent(now replication.Membership) bool {
	for key := range c.Membership {
		if _, ok := now[key]; !ok {
			return false
		}
	}
	return true
}

// CommonHistory returns the LSN up to which the server's timeline history matches that of the checkpoint. It fails with
// *replication.GapError if the server has a different timeline history, or has lost WAL without a promotion.
func (c *Checkpoint) CommonHistory(s ServerState) (event.LSN, error) {
	end, err := c.timelineEnd(s)
	if err == nil && min(max(c.Pos, c.OpenCommit), end) > s.WALEnd {
		return 0, c.restored(s)
	}
	return end, err
}

// OfCluster fails with *replication.GapError if the checkpoint belongs to another Postgres cluster. That may be another environment that uses the
// same database and slot names, or a server that this one has replaced.
func (c *Checkpoint) OfCluster(slot, systemID string) error {
	if c.SystemID == systemID {
		return nil
	}
	return &replication.GapError{
		Slot: slot, From: c.Pos, OtherServer: true, OtherCluster: true,
		Reason: fmt.Sprintf("the checkpoint is of the cluster with system identifier %s, the server is of %s", c.SystemID, systemID),
	}
}

// timelineEnd returns the LSN at which the server left the checkpoint's timeline. It fails with *replication.GapError if the server
// was never on that timeline. It returns 0 for an earlier timeline if the server does not tell its history: no WAL is known to be shared.
func (c *Checkpoint) timelineEnd(s ServerState) (event.LSN, error) {
	if err := c.OfCluster(s.Slot, s.SystemID); err != nil {
		return 0, err
	}
	began, end, ok := s.Timelines.Bounds(c.Timeline)
	if !s.Timelines.Known() && c.Timeline <= s.Timelines.Current() {
		return end, nil
	}
	if ok && (c.TimelineBegan == 0 || c.TimelineBegan == began) {
		return end, nil
	}
	gap := c.gap(s, "the checkpoint was written on timeline %d, the server is on timeline %d and has never been on that", c.Timeline, s.Timelines.Current())
	if ok {
		gap = c.gap(s, "the checkpoint was written on a timeline %d that began at %s, the server's began at %s: another standby was promoted", c.Timeline, c.TimelineBegan, began)
	}
	gap.OtherServer = true
	return 0, gap
}

// restored returns a *replication.GapError for a server whose WAL ends before the checkpoint. Postgres itself lets a logical stream start
// after the end of WAL, and then leaves out each new transaction that commits before that start.
func (c *Checkpoint) restored(s ServerState) error {
	gap := c.gap(s, "the server's WAL ends at %s, before the checkpoint: the server was restored from an older copy of its files, or a copy of it writes checkpoints under the same name", s.WALEnd)
	gap.SlotIntact = true
	return gap
}

// gap returns a GapError for events that may be missing between the checkpoint and the slot's position. It also mentions any change to the
// publication, because an operator who accepts the gap accepts all of its causes.
func (c *Checkpoint) gap(s ServerState, format string, args ...any) *replication.GapError {
	reason := fmt.Sprintf(format, args...)
	if changed := c.Membership.Changed(s.Membership); changed != "" {
		reason += "; besides, " + changed
	}
	return &replication.GapError{Slot: s.Slot, Reason: reason, From: c.Pos, To: s.Start}
}

// Merge returns the progress to checkpoint for a session that resumed at r and has reached p. While the session is skipping already published events,
// p is before r, and the checkpoint must not move backwards.
func Merge(r, p replication.Progress) replication.Progress {
	p.Flushed = max(p.Flushed, r.Flushed)
	if p.Last == (replication.Transaction{}) {
		p.Last = r.Last
	}
	if r.Commit != 0 && p.Flushed <= r.Commit && (p.Commit != r.Commit || p.Index < r.Index) {
		p.Commit, p.Index = r.Commit, r.Index
	}
	return p
}

// On reports whether c lies on the given server's timeline history. It is false if c is from another cluster, or points into WAL that a promotion has
// discarded.
func (c *Checkpoint) On(systemID string, t replication.Timelines) bool {
	_, end, ok := t.Bounds(c.Timeline)
	return ok && c.SystemID == systemID && c.Pos <= end
}

// Entry returns c reduced to the fields that the time-to-LSN index stores.
func (c *Checkpoint) Entry() Entry {
	e := Entry{Pos: c.Pos, Time: c.Time, Timeline: c.Timeline, SystemID: c.SystemID}
	if parts := strings.SplitAfterN(c.Snapshot, ":", 3); len(parts) == 3 {
		e.Snapshot = parts[0] + parts[1]
	}
	return e
}

// GapName returns the name under which SaveGap saves c.
func (c *Checkpoint) GapName() string { return GapPrefix + c.Time.UTC().Format("20060102-150405") }
