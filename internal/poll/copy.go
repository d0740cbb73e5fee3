package poll

import (
	"context"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
)

// progressCopy is a copy of how far the Record has come. It is written after the record, so it is ahead only if Postgres has lost commits.
type progressCopy struct {
	Version int    `json:"version"`
	Record  string `json:"record"`
	Writes  int64  `json:"writes"`
	// SystemID and Timeline are those of the server. Both are left out if it does not tell its timeline.
	SystemID string `json:"system_id,omitempty"`
	Timeline uint32 `json:"timeline,omitempty"`
}

func (w progressCopy) timeline() pg.Timeline {
	return pg.Timeline{SystemID: w.SystemID, ID: w.Timeline}
}

// saveCopy writes the progress copy, if there is a Store.
func (l *Lease) saveCopy(ctx context.Context) error {
	d := l.db
	if d.Store == nil {
		return nil
	}
	notes, err := d.Store.Notes()
	if err != nil {
		return err
	}
	defer notes.Close()
	return d.saveCopy(ctx, notes, l.ID, l.Writes)
}

// saveCopy copies the number of writes to the Store, until ctx ends, and then once more. An error only makes the progress copy older.
func (p *Poller) saveCopy(ctx, finishing context.Context) {
	if p.db.Store == nil {
		return
	}
	notes, err := state.SharedNotes(p.db.Store)
	if err != nil {
		p.Log.Warn().Err(err).Msg(copyFailed)
		return
	}
	defer notes.Close()
	const warnAt = 2 // the first failure may only have found that an idle connection was closed
	for told, failures := p.copiedWrites, 0; ; {
		last := sleep(ctx, p.SaveEvery, nil) != nil
		// Nothing fences these writes, so a poller on an old primary may replace the copy of its successor.
		stored := p.db.progressCopy(p.Followed()).timeline()
		wasReplaced := stored.Before(p.db.timeline)
		isSuperseded := p.db.timeline.Before(stored)
		if writes := p.writes.Load(); (writes != told || wasReplaced) && !isSuperseded {
			err := p.db.saveCopy(finishing, notes, p.lease.ID, writes)
			failures++
			repeated := failures == warnAt
			endsUnreported := last && failures < warnAt
			if err == nil {
				told = writes
				failures = 0
			} else if repeated || endsUnreported {
				p.Log.Warn().Err(err).Msg(copyFailed)
			}
		}
		if last {
			return
		}
	}
}

const copyFailed = "the copy of the progress cannot be written: a restore of the database may go unnoticed"
