package bridge

import "github.com/walferry/walferry/internal/health/monitor"

// Status returns the current status.
func (b *Bridge) Status() monitor.Status { return b.monitor.Status(b.source.CatchUp) }
