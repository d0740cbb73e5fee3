package kafka

import (
	"slices"
	"testing"
)

// However large the events are that the records have carried, by turns, their buffers have no more than the bound when
// they are back, and all records are used again.
func TestBuffersOfRecordsAreBounded(t *testing.T) {
	const keep = 1 << 20
	p := &pool{keep: keep}
	for round := range 50 {
		var out []*record
		for i := range 1000 {
			r := p.get()
			if slices.Contains(out, r) {
				t.Fatal("a record is in use twice")
			}
			size := 400
			if i%50 == round {
				size = 60 << 10
			}
			if cap(r.bytes) < size {
				r.bytes = make([]byte, size)
			}
			out = append(out, r)
		}
		for _, r := range out {
			p.put(r)
		}
		large := int64(0)
		for _, b := range p.blocks {
			for i := range b {
				large += b[i].large()
			}
		}
		if large > keep || large < keep/2 || p.kept.Load() != large {
			t.Fatalf("round %d: %d bytes of large buffers, %d by our own account, want up to %d", round, large, p.kept.Load(), keep)
		}
	}
	if len(p.blocks) != 16 {
		t.Errorf("%d blocks for 1000 records", len(p.blocks))
	}
}

// The parts of a huge dead letter take turns in as many buffers as are in flight.
func TestLargeValuesReuseTheirBuffers(t *testing.T) {
	const inFlight = 16
	p := &pool{keep: inFlight * deadLetterPart}
	p.put(p.get())
	var out []*record
	allocated := 0
	for range 1000 {
		if len(out) == inFlight {
			for _, r := range out[:4] { // the answer to one request
				p.put(r)
			}
			out = out[4:]
		}
		r := p.first()
		if slices.Contains(out, r) {
			t.Fatal("a record is in use twice")
		}
		if cap(r.bytes) < deadLetterPart {
			r.bytes = make([]byte, deadLetterPart)
			allocated++
		}
		out = append(out, r)
	}
	if allocated != inFlight {
		t.Errorf("%d buffers for %d parts in flight", allocated, inFlight)
	}
}
