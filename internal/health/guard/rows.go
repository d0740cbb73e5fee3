package guard

import (
	"fmt"
	"time"
)

// Rows is one look at the polled tables of a database.
type Rows struct {
	Wait   bool   // some row is not delivered
	Writes int64  // grows whenever the delivery of rows is stored
	Holder string // of the lease; "" if it is free
	Locked string // if not "": which table cannot be read, and who has locked it. Its rows count as waiting
}

// rowsStalled names who keeps rows waiting.
func rowsStalled(s *Sample, waited time.Duration) Judgement {
	p := Judgement{Verdict: Stalled, Seconds: waited.Seconds()}
	switch {
	case s.Own.Halted:
		p.Side, p.Reason = Bridge, "the bridge has halted"
	case s.locked():
		p.Side, p.Reason, p.Cure = Postgres, s.Rows.Locked, "let that transaction end, or end it with pg_terminate_backend; walferry then continues by itself"
	case s.Own.Standby && s.Rows.Holder != "":
		p.Side, p.Reason, p.Cure = Other, "another process has the lease ("+s.Rows.Holder+")", "if that process waits for the broker, repair the broker. Otherwise stop it"
	case s.Own.Waits == Broker:
		p.Side, p.Reason, p.Cure = Broker, Unacknowledged, RepairBroker
	case s.Own.Waits == Postgres:
		p.Side, p.Reason, p.Cure = Postgres, s.Own.Why, "correct that in Postgres; walferry then continues by itself"
	case s.Own.Session:
		p.Side, p.Reason, p.Cure = Postgres, "polling does not get them", "look for slow queries of walferry in pg_stat_activity"
	default:
		p.Side, p.Reason, p.Cure = Bridge, "no session polls", readLog
	}
	p.Cause = p.Reason
	p.Reason = fmt.Sprintf("rows wait, and none was delivered for %s: %s", waited.Round(time.Second), p.Reason)
	return p
}
