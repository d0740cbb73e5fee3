package input

import (
	"math"
	"strings"

	"github.com/dustin/go-humanize"
)

// Size parses a number of bytes, with or without a unit, in any case: 1000000, 10gb, 10Gi, 1.5 GiB. A unit with an i is a power of 1024, any
// other a power of 1000. A comma is refused, because it is the decimal mark of half the world. So is 1.000, which is a thousand there.
func Size(text string) (bytes int64, ok bool) {
	text = strings.TrimSpace(text)
	n, err := humanize.ParseBytes(text)
	if err != nil || n > math.MaxInt64 || strings.Contains(text, ",") || strings.Contains(text, ".") && n < 1000 && !strings.ContainsAny(text, "kK") {
		return 0, false
	}
	return int64(n), true
}
