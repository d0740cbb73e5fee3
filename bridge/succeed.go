package bridge

import "github.com/prometheus/client_golang/prometheus"

// Succeed makes b continue the counts and any stall of an earlier bridge of its database, whose Run has returned and whose Guard is told to end.
// Call it before Run.
func (b *Bridge) Succeed(earlier *Bridge) {
	was := earlier.Status()
	b.acknowledged.Store(uint64(was.Events))
	b.watcher.Succeed(earlier.watcher)
	if last := earlier.latest.Load(); last != nil {
		b.latest.Store(&holder{pid: last.pid})
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.status.Sessions, b.status.LastEvent, b.status.Lost = was.Sessions, was.LastEvent, was.Lost
	b.walsender = earlier.walsender
}

// Remove deletes all series of a database whose bridge has ended.
func (m *Metrics) Remove(database string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.bridges, database)
	for _, vector := range m.vectors {
		vector.DeletePartialMatch(prometheus.Labels{"database": database})
	}
}
