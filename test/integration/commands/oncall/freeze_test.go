//go:build prometheus || browser

package oncall

import "syscall"

// freeze stops a process of the scene's own servers until the test ends, or until thaw is called.
func (s *scene) freeze(pid int) (thaw func()) {
	s.T.Helper()
	s.Check(syscall.Kill(pid, syscall.SIGSTOP))
	thaw = func() { _ = syscall.Kill(pid, syscall.SIGCONT) } // it may have ended
	s.T.Cleanup(thaw)
	return thaw
}
