package event

// An event that polling has found has no place in the WAL. For messages and dead letters it has a name instead, such as row/1234567890. No record
// carries it.
const rowPrefix = "row/"

// RowName returns the name of a polled event, from a hash of its row.
func RowName(hash uint64) Position { return Position{Index: hash>>2 | 1} }
