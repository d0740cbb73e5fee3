package bridge

import "github.com/walferry/walferry/internal/health/monitor"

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
