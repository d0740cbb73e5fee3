package doctor

import (
	"os"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/spill"
)

// checkTemporary tries the directory for temporary files. Few commands need it, and those on a bad day.
func checkTemporary() (found finding.List) {
	const name = "TMPDIR"
	if err := spill.Check(); err != nil {
		found.Fail(name, "`walferry repair` and other commands fail if they have more rows or dead letters than they keep in memory", err)
		found.Regrade(Warning)
		return found
	}
	found.OK(name, "%s is writable", os.TempDir())
	return found
}
