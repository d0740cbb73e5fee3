package progress

import "slices"

// Cursor follows the records of a log as they arrive. It leaves out those that an earlier consumer has finished.
type Cursor struct {
	Found Progress // where it started; records take their offsets out of Open when they arrive
	Next  int64    // the offset after the last received record; -1: none was received
	epoch int32
}

// From returns a Cursor that starts at a commit.
func From(found Progress) Cursor { return Cursor{Found: found, Next: -1, epoch: found.Epoch} }

// Rewind says that the brokers have lost the end of the log, and that it continues at an earlier offset.
func (c *Cursor) Rewind(offset int64, epoch int32) {
	c.Found, c.Next = Progress{Offset: offset, Until: offset, Epoch: epoch}, offset
}

// Accept notes a record, and reports whether a handler needs it. Offsets may have gaps. A log without leader epochs has the epoch -1.
func (c *Cursor) Accept(offset int64, epoch int32) bool {
	if epoch > c.Found.Epoch { // the brokers have lost records, so what the commit says of these offsets is void
		c.Found.Until, c.Found.Open = min(c.Found.Until, offset), nil
	}
	c.Next, c.epoch = offset+1, max(c.epoch, epoch)
	if offset >= c.Found.Until {
		return true
	}
	for len(c.Found.Open) > 0 && c.Found.Open[0] < offset { // deleted since
		c.Found.Open = c.Found.Open[1:]
	}
	if len(c.Found.Open) == 0 || c.Found.Open[0] != offset {
		return false
	}
	c.Found.Open = c.Found.Open[1:]
	return true
}

// Progress returns what may be committed, given the accepted offsets that are not finished, and the highest one that is.
func (c *Cursor) Progress(open []int64, highest int64) Progress {
	if c.Next < 0 {
		return c.Found
	}
	open = append(open, c.Found.Open...)
	if len(open) == 0 {
		end := max(c.Next, c.Found.Until)
		return Progress{Offset: end, Until: end, Epoch: c.epoch}
	}
	now := Progress{Offset: open[0], Until: max(open[0], highest+1, c.Found.Until), Epoch: c.epoch}
	n, _ := slices.BinarySearch(open, now.Until)
	now.Open = open[:n]
	return now
}
