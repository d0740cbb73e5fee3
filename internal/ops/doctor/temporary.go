package doctor

import (
	"os"

	"github.com/walferry/walferry/internal/spill"
)

// checkTemporary tries the directory for temporary files. Few commands need it, and those on a bad day.
func (r *report) checkTemporary() {
	const name = "TMPDIR"
	if err := spill.Check(); err != nil {
		r.fail(name, "`walferry recover` and other commands fail if they have more rows or dead letters than they keep in memory", err)
		r.checks[len(r.checks)-1].Status = Warning
		return
	}
	r.ok(name, "%s takes temporary files", os.TempDir())
}
