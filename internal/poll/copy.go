package poll

import "github.com/walferry/walferry/internal/lib/pg"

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

const copyFailed = "the copy of the progress cannot be written: a restore of the database may go unnoticed"
