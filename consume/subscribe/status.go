package subscribe

import (
	"crypto/sha256"
	"encoding/hex"
	"time"
)

// Status says how far a partition is.
type Status struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`

	Frontier   int64 `json:"frontier"`   // every record before this offset is finished. -1: nothing was received yet
	Highest    int64 `json:"highest"`    // the highest offset that is finished. -1: none since the assignment
	Unfinished int   `json:"unfinished"` // records in memory
	Waiting    int   `json:"waiting"`    // those of them whose key waits for another attempt
	Paused     bool  `json:"paused"`     // no more records are fetched, because the limits are reached

	// Lag is how many records are not finished, in memory or in the broker. The latter are counted every two seconds, with Kafka
	// by offsets, which may have gaps. -1: unknown.
	Lag int64 `json:"lag"`

	// Blocking is the record at the frontier, nil if everything received is finished. If it is old, it keeps the committed offset back.
	Blocking *Blocking `json:"blocking,omitempty"`
}

// Blocking is a record that is not finished.
type Blocking struct {
	Key      string    `json:"key,omitempty"` // its [KeyHash]; empty: the record has no key
	Offset   int64     `json:"offset"`
	Since    time.Time `json:"since"`           // when the consumer received it
	Failures int       `json:"failures"`        // 0: it waits for a worker or for something unavailable, or the handler has not returned
	Error    string    `json:"error,omitempty"` // of the last attempt
}

// KeyHash names a key in a [Status], because the key itself may be confidential. `printf %s KEY | sha256sum | cut -c 1-16` prints it too.
func KeyHash(key []byte) string {
	sum := sha256.Sum256(key)
	return hex.EncodeToString(sum[:8])
}
