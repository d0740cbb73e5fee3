package input

import (
	"math"
	"regexp"
	"strings"
	"time"
)

var (
	durationTerm = regexp.MustCompile(`^(\d+(?:\.\d+)?)[\s\p{Zs}]*([a-zA-Zµμ]+)[\s\p{Zs}]*`)
	// isoDuration has no years and months, whose lengths differ.
	isoDuration = regexp.MustCompile(`(?i)^P((?:[\d.]+[WD])*)(?:T((?:[\d.]+[HMS])+))?$`)
)

// Duration parses what time.ParseDuration does, and also days and weeks (7d, 1d12h), units as words or in capitals (5 min, 2 Hours), and
// ISO 8601 (PT30S). A day has 24 hours. A number without a unit is refused, unless it is 0. So is 1M, which may be a month.
func Duration(text string) (total time.Duration, ok bool) {
	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, true
	}
	if iso := isoDuration.FindStringSubmatch(text); iso != nil {
		text = strings.ToLower(iso[1] + iso[2])
	}
	for {
		term := durationTerm.FindStringSubmatch(text)
		if term == nil || term[2] == "M" {
			return 0, false
		}
		unit, times := durationUnit(strings.ToLower(term[2]))
		d, err := time.ParseDuration(term[1] + unit)
		if err != nil || d > (math.MaxInt64-total)/times {
			return 0, false
		}
		total += d * times
		if text = text[len(term[0]):]; text == "" {
			return total, true
		}
	}
}

// durationUnit returns a name in lower case as a multiple of a unit of time.ParseDuration. It leaves an unknown name as it is.
func durationUnit(name string) (unit string, times time.Duration) {
	switch name {
	case "w", "week", "weeks":
		return "h", 7 * 24
	case "d", "day", "days":
		return "h", 24
	case "hr", "hrs", "hour", "hours":
		return "h", 1
	case "min", "mins", "minute", "minutes":
		return "m", 1
	case "sec", "secs", "second", "seconds":
		return "s", 1
	case "msec", "millis", "millisecond", "milliseconds":
		return "ms", 1
	}
	return name, 1
}
