package plural

import (
	"fmt"
	"strings"
	"time"
)

// Duration returns a duration as a user would write it in the configuration, such as 7d or 24h.
func Duration(d time.Duration) string {
	const day = 24 * time.Hour
	if d > day && d%day == 0 {
		return fmt.Sprintf("%dd", d/day)
	}
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String())
}
