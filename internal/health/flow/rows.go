package flow

// Rows is one look at the polled tables of a database.
type Rows struct {
	Wait   bool   // some row is not delivered
	Writes int64  // grows whenever the delivery of rows is stored
	Holder string // of the lease; "" if it is free
	Locked string // if not "": which table cannot be read, and who has locked it. Its rows count as waiting
}

// blameRows names who keeps rows waiting.
func blameRows(s *Sample) *Judgement {
	switch {
	case s.Own.Halted:
		return stalled(Bridge, hasHalted, action(readLog))
	case s.locked():
		return stalled(Postgres, s.Rows.Locked, action("let that transaction end, or end it with pg_terminate_backend; "+continues))
	case s.Own.Standby && s.Rows.Holder != "":
		return stalled(Other, "another process has the lease ("+s.Rows.Holder+")", action("if that process waits for the broker, repair the broker. Otherwise stop it"))
	case s.Own.Waits == Broker:
		return stalled(Broker, unacknowledged, action(repairBroker))
	case s.Own.Waits == Postgres:
		return stalled(Postgres, s.Own.Why, action(correctPostgres))
	case s.Own.Session:
		return stalled(Postgres, "polling does not get them", action("look for slow queries of walferry in pg_stat_activity"))
	}
	return stalled(Bridge, "no session polls", action(readLog))
}
