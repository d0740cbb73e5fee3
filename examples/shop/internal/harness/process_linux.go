package harness

import (
	"syscall"
)

// childAttributes ends a child when the harness dies. Ctrl-C reaches only the harness, which then stops the children.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
