package table

// The results of Query.Class.
const (
	ClassPending   = 'p'
	ClassHeld      = 'h' // it is not marked, and progress.where decides when it is pending. Commands do not race with polling for it
	ClassDelivered = 'd' // or made a dead letter
	ClassSkipped   = 's' // it may be one of those that poll.Lease.SkipOlder has passed
	ClassEarlier   = 'e' // it was marked before walferry marked any row, so by another relay
	ClassOther     = 'o' // its status is neither pending nor sent
)
