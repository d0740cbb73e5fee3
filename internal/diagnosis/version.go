package diagnosis

import (
	"fmt"

	"github.com/walferry/walferry/internal/lib/finding"
)

// newestTested is the newest major version of Postgres that the tests run on.
const newestTested = 19

// CheckVersion warns of a major version that is newer than the tested ones. version is server_version_num.
func (d *Database) CheckVersion(version int) {
	if major := version / 10000; major > newestTested {
		d.Add(finding.Warning, "version", fmt.Sprintf("this walferry is not tested with Postgres %d, only up to %d", major, newestTested),
			"a new version may leave out rows in ways that walferry does not check", "upgrade walferry. Until then, keep audit: true, which finds such rows")
	}
}
