package table

// The classes of a polled row, which are the results of Query.Class.
const (
	// ClassPending is a row that polling has yet to send.
	ClassPending = 'p'
	// ClassHeld is a row that is not marked, and for which progress.where decides when it is pending. Commands do not
	// publish it, so that they do not race with polling.
	ClassHeld = 'h'
	// ClassDelivered is a row that polling has sent, or has made a dead letter of.
	ClassDelivered = 'd'
	// ClassSkipped is a row that poll.Lease.SkipOlder may have passed without sending it.
	ClassSkipped = 's'
	// ClassEarlier is a row that was marked before walferry marked any row, and so by another relay.
	ClassEarlier = 'e'
	// ClassOther is a row whose status is neither pending nor sent.
	ClassOther = 'o'
)
