package brokers

import (
	"syscall"

	"github.com/walferry/walferry/internal/testkit/site"
)

// Freeze stops the servers of a breakable broker until the test ends, or until thaw is called.
func Freeze(s *site.Site, b site.Broker) (thaw func()) {
	var pids []int
	switch b := b.(type) {
	case kafka:
		pids = append(pids, b.server.PID())
	case *rabbit:
		pids = append(pids, b.server.PID())
	case *jetStream:
		for _, node := range b.cluster.Nodes {
			pids = append(pids, node.PID())
		}
	default:
		s.T.Fatalf("%T has no process to stop", b)
	}
	thaw = func() {
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGCONT) // it may have ended
		}
	}
	s.T.Cleanup(thaw)
	for _, pid := range pids {
		s.Check(syscall.Kill(pid, syscall.SIGSTOP))
	}
	return thaw
}
