package poll

import "time"

const (
	noticeFor = time.Hour // how long a Notice is shown after its last row
	logEvery  = time.Minute
)

// Notice counts rows that show a problem which does not stop polling. It is stored with the progress, so that commands can show it.
// Each session begins without those about ignored and changed rows.
type Notice struct {
	Rows int64     `json:"rows"`
	Last time.Time `json:"last"`
}

// Counter is a metric.
type Counter interface{ Add(float64) }

// noticeKind describes one of the notices of a Place.
type noticeKind struct {
	name, found, why, cure string // found takes the number of rows and the table
	of                     func(*Place) *Notice
	counter                func(*Poller) Counter // may be nil
}

var (
	ignoredRows = noticeKind{
		name:    "ignored rows",
		found:   "at least %s new rows of table %s are neither pending nor marked by walferry",
		why:     "they are not published",
		cure:    "make outbox.progress fit the values that services write, or stop the other relay that marks these rows",
		of:      func(p *Place) *Notice { return &p.Ignored },
		counter: func(p *Poller) Counter { return p.Ignored },
	}
	changedRows = noticeKind{
		name:    "other relay",
		found:   "%s rows of table %s were changed or deleted by another writer after walferry had read them",
		why:     "if another relay still runs, consumers get events twice and out of order",
		cure:    "stop each instance of the other relay. A service should not update a row while it is pending",
		of:      func(p *Place) *Notice { return &p.Changed },
		counter: func(p *Poller) Counter { return p.Changed },
	}
	deletedRows = noticeKind{
		name:  "vanished rows",
		found: "something other than walferry has deleted %s of the rows of table %s",
		why:   "polling cannot send a deleted row, so those that were pending are lost",
		cure:  "let only `keep` or `walferry prune` delete rows. A service that inserts and deletes a row in one transaction needs source: wal",
		of:    func(p *Place) *Notice { return &p.Deleted },
	}
	detachedParts = noticeKind{
		name:  "vanished rows",
		found: "something other than walferry has dropped or detached %s of the partitions of table %s",
		why:   "polling cannot send their rows, so those that were pending are lost",
		cure:  "let only `keep` or `walferry prune` drop partitions. If a detached one has pending rows, attach it again",
		of:    func(p *Place) *Notice { return &p.Dropped },
	}
	truncations = noticeKind{
		name:  "vanished rows",
		found: "at least %s TRUNCATE has emptied table %s",
		why:   deletedRows.why,
		cure:  "let only `keep` or `walferry prune` delete rows",
		of:    func(p *Place) *Notice { return &p.Truncated },
	}
)
