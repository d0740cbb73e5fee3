package monitor

import (
	"time"

	"github.com/walferry/walferry/internal/lib/plural"
)

// Pruned is the result of the latest attempt to delete old rows.
type Pruned struct {
	Time  time.Time `json:"time"`
	Error string    `json:"error,omitempty"`
	Kept  *Kept     `json:"kept,omitempty"` // the rows older than keep that the attempt has left
}

// Failed reports whether there is an error. p may be nil.
func (p *Pruned) Failed() bool { return p != nil && p.Error != "" }

// Remaining returns the old rows that remain. p may be nil.
func (p *Pruned) Remaining() Kept {
	if p == nil || p.Kept == nil {
		return Kept{}
	}
	return *p.Kept
}

// Kept counts old rows that were not deleted.
type Kept struct {
	Rows    int64      `json:"rows"`    // how many rows older than keep remain
	Reasons []KeptRows `json:"reasons"` // these rows, by the reason
}

// KeptRows are old rows that stay for one reason.
type KeptRows struct {
	Reason string `json:"reason"` // as in the label of walferry_prune_kept_rows
	Rows   int64  `json:"rows"`   // how many
	Which  string `json:"which"`  // the reason in words, which follow "old rows"
	Hint   string `json:"hint"`   // what releases them
}

// Add adds the rows of another table. Of the same reason, it keeps the first description.
func (k *Kept) Add(rows KeptRows) {
	k.Rows += rows.Rows
	for i := range k.Reasons {
		if k.Reasons[i].Reason == rows.Reason {
			k.Reasons[i].Rows += rows.Rows
			return
		}
	}
	k.Reasons = append(k.Reasons, rows)
}

// String returns the number of the rows, and why they stay.
func (r KeptRows) String() string { return plural.Sprintf("%d old row{|s} %s", r.Rows, r.Which) }
