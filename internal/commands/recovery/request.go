package recovery

import (
	"time"

	"github.com/walferry/walferry/internal/lib/plural"
)

// request says what one call of Run, Backfill, Restart, Preview or Skip is
// asked to do. All steps share it, and return what they find out. They change
// only the embedded DB: they resolve its table patterns, and give it the memory
// of earlier configurations.
type request struct {
	Options

	// backfill makes every row a candidate, whatever a checkpoint says.
	backfill bool

	// restart lets a backfill run although the slot exists. It implies
	// backfill.
	restart bool

	// drained is true in the second attempt of Run, after drainSlot has
	// published what the slot had.
	drained bool
}

// isFirst reports whether this is the backfill that sets a deployment up.
func (r *request) isFirst(p plan) bool { return r.backfill && !r.restart && p.stored == nil }

// mayDrainFirst reports whether the slot may have events that are older than
// missing rows, and this attempt may end with errDrainFirst to publish those
// events.
func (r *request) mayDrainFirst(p plan) bool {
	mayHaveOlderEvents := p.keepsSlot() && p.publicationChanged
	return mayHaveOlderEvents && !r.drained && !r.DryRun
}

// byCommit returns the record time from which topics must be read to find all
// events that were committed since a time. If a column gives records their
// time, it returns the zero time, so that whole topics are read.
func (r *request) byCommit(since time.Time) time.Time {
	if r.DB.OwnTimes() {
		return time.Time{}
	}
	return since
}

func (r *request) tell(format string, args ...any) { r.Say(plural.Sprintf(format, args...)) }

func (r *request) notef(format string, args ...any) { r.note(plural.Sprintf(format, args...)) }

func (r *request) note(line string) {
	if r.Note == nil {
		r.Say(line)
		return
	}
	r.Note(line)
}

func (r *request) detailf(format string, args ...any) {
	if r.NoteDetail == nil {
		r.notef(format, args...)
		return
	}
	r.NoteDetail(plural.Sprintf(format, args...))
}

// The stage names passed to Options.Progress. Each is printed after a count, as
// in "120 rows read".
const (
	stageTotals     = "rows compared with their checksums"
	stageCandidates = "rows read"
	stageTopics     = "records read"
	stageSending    = "rows published"
)

func (r *request) progress(stage string, done, total int64) {
	if r.Progress != nil {
		r.Progress(stage, done, total)
	}
}
