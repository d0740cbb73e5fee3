package monitor

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
)

// CatchUp is the state of a database's catch-up.
type CatchUp struct {
	Active  bool  `json:"active"`
	Readers int   `json:"readers"`    // 0 while the stream is read, and between two legs
	Left    int64 `json:"left_bytes"` // of WAL, if Active
	// Seconds is the expected time until nothing is left, at the rate so far. It is 0 if the backlog does not shrink yet.
	Seconds float64 `json:"left_seconds,omitempty"`
	// Refused says why a backlog is streamed, and Hint how to change that.
	Refused string `json:"refused,omitempty"`
	Hint    string `json:"hint,omitempty"`
	// Read and Spilled count from the start of the process: WAL that readers have read, and open transactions that they wrote to disk.
	Read    int64 `json:"read_bytes"`
	Spilled int64 `json:"spilled_bytes"`
}

// Runs reports whether s, which may be nil, is active.
func (s *CatchUp) Runs() bool { return s != nil && s.Active }

// String says what happens to the backlog, or "" if there is none. s may be nil.
func (s *CatchUp) String() string {
	switch {
	case s.Runs() && s.Seconds > 0:
		return fmt.Sprintf("catching up: %s of WAL left, about %s", humanize.IBytes(uint64(s.Left)), time.Duration(s.Seconds+1)*time.Second)
	case s.Runs():
		return fmt.Sprintf("catching up: %s of WAL left, the end is not known yet", humanize.IBytes(uint64(s.Left)))
	case s != nil && s.Refused != "":
		return "the backlog is streamed, because " + s.Refused
	}
	return ""
}
