package delivery

// The xmin of a row has 32 bits, and table.FullXID gives it the newest possible epoch. So a row that stays for 2^32
// transactions gets a new ID, as if it were updated. SQL cannot tell such a row from a new one with the same xmin. So
// a doubt about an ID also holds for that ID in later epochs. A table without any doubt is not affected.

// xidsPerEpoch is the number of transactions after which an xmin repeats.
const xidsPerEpoch = 1 << 32

// inEarlierEpoch reports whether doubted is true for an ID that a row may have had before a wraparound.
func inEarlierEpoch(xid uint64, doubted func(uint64) bool) bool {
	for xid >= xidsPerEpoch {
		xid -= xidsPerEpoch
		if doubted(xid) {
			return true
		}
	}
	return false
}

// inAnyEpoch is inEarlierEpoch, and also asks about xid itself.
func inAnyEpoch(xid uint64, doubted func(uint64) bool) bool {
	return doubted(xid) || inEarlierEpoch(xid, doubted)
}

// WhyWrapped explains a table for which Evidence.DoubtsNewRows is true.
const WhyWrapped = "Until then its new rows stay too, because after a wraparound of transaction IDs they cannot be told from older ones. " +
	"With `audit: true`, the rows of future tables are released without repeats"

// DoubtsNewRows reports whether the rows that the bridge sends of a table now are Unknown only because of a wraparound.
func (e *Evidence) DoubtsNewRows(table string) bool {
	t := e.streak.Tables[table]
	return t != nil && t.XIDs.has(e.streak.Reached) && t.lacks(e.streak.Reached)
}
