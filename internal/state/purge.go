package state

import (
	"context"
	"slices"
)

// Purged is the result of Letters.Purge.
type Purged struct {
	Letters int // have lost their event
	// Held counts closed letters that still have it, because the store can delete only its oldest records, and one of those is needed.
	Held int
}

// PurgeChecker is implemented by Letters whose server may refuse Purge.
type PurgeChecker interface {
	// MayPurge reports whether the server is known to allow Purge. It changes nothing, while a refused Purge may leave stubs behind.
	MayPurge(ctx context.Context) (bool, error)
}

// MayPurge is PurgeChecker.MayPurge for any Letters.
func MayPurge(ctx context.Context, letters Letters) (bool, error) {
	if c, ok := letters.(PurgeChecker); ok {
		return c.MayPurge(ctx)
	}
	return true, nil
}

// stubMark is no kind of pgoutput message or tuple. So a version that knows no stubs takes one for an event that it cannot read, and goes by its id.
const stubMark = '-'

// relationBytes is the length of the beginning of a pgoutput Insert, which has the OID of the table.
const relationBytes = 5

// Stub returns what takes the place of l.WAL in a purged letter. For a row, that is the OID of its table and the summary.
func (l *Letter) Stub(summary []byte) []byte {
	if !l.isRow() {
		return []byte{stubMark}
	}
	return slices.Concat(l.WAL[:relationBytes], []byte{stubMark}, summary)
}

// IsPurged reports whether l.WAL is a Stub.
func (l *Letter) IsPurged() bool {
	return len(l.WAL) == 1 && l.WAL[0] == stubMark || l.isRow() && l.WAL[relationBytes] == stubMark
}

// Summary returns what was given to Stub, or nil.
func (l *Letter) Summary() []byte {
	if !l.isRow() || !l.IsPurged() {
		return nil
	}
	return l.WAL[relationBytes+1:]
}

func (l *Letter) isRow() bool { return len(l.WAL) > relationBytes && l.WAL[0] == 'I' }

// maxStubID is the maximum size in bytes of the id that DropEvent leaves.
const maxStubID = 1 << 10

// DropEvent makes a new letter so small that any store can take it. It then looks like a purged letter that is open. No version publishes such a
// letter as it is, and each keeps the row with its id.
func (l *Letter) DropEvent() {
	l.WAL = l.Stub(nil)
	if len(l.ID) > maxStubID {
		l.IDHash = Hash([]byte(l.ID))
		l.ID = l.ID[:maxStubID]
	}
}

// NeedsPurge reports whether l is closed, and its store still has the event.
func (l *Letter) NeedsPurge() bool { return l.Outcome != Open && (l.Oversized || !l.IsPurged()) }
