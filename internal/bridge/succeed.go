package bridge

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/health/monitor"
)

// Succeed makes b continue the counts and any stall of an earlier bridge of its database, whose Run has returned and whose Guard is told to end.
// Call it before Run.
func (b *Bridge) Succeed(earlier *Bridge) {
	was := earlier.Status()
	b.established = earlier.hasWorked()
	b.monitor.Acknowledged.Store(uint64(was.Events))
	b.monitor.Watcher.Succeed(earlier.monitor.Watcher)
	b.source.Succeed(earlier.source)
	b.monitor.Update(func(r *monitor.Record) { r.Sessions, r.LastEvent, r.Lost = was.Sessions, was.LastEvent, was.Lost })
}

// Remove deletes all series of a database whose bridge has ended.
func (m *Metrics) Remove(database string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.bridges, database)
	m.topics.remove(database)
	for _, vector := range m.vectors {
		vector.DeletePartialMatch(prometheus.Labels{"database": database})
	}
}
