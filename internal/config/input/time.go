package input

import (
	"cmp"
	"errors"
	"regexp"
	"strings"
	"time"
)

var (
	errTime = errors.New("is neither a time such as 2026-11-30T02:15:00Z nor a duration such as 45m")
	errZone = errors.New("needs its time zone as Z for UTC or as an offset, such as 2026-11-30T02:15:00Z or 2026-11-30T03:15:00+01:00")

	// isoTime matches the date, hours and minutes, seconds, and whatever follows.
	isoTime = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d(?:[.,]\d+)?)? ?(.*))?$`)
	// offset matches a zone. Go prints its name after the offset.
	offset = regexp.MustCompile(`^([+-]\d\d)(?::?(\d\d))?(?: [A-Z]+| [+-]\d+)?$`)
)

// Time parses a time with a zone: RFC 3339, and what psql, Postgres' log, date, Git and HTTP print. A positive [Duration] is so long before
// now. Names of zones other than UTC and GMT are refused: CST is three zones. An error continues a sentence that begins with text.
func Time(text string, now time.Time) (time.Time, error) {
	text = unquote(text)
	if ago, ok := Duration(strings.TrimSuffix(text, " ago")); ok && ago > 0 {
		return now.Add(-ago).UTC(), nil
	}
	text = strings.Join(strings.Fields(strings.ToUpper(text)), " ")
	if part := isoTime.FindStringSubmatch(text); part != nil {
		zone, ok := zoneOf(part[4])
		if !ok {
			return time.Time{}, errZone
		}
		text = part[1] + "T" + part[2] + cmp.Or(part[3], ":00") + zone
	}
	for _, layout := range []string{
		time.RFC3339, "Mon Jan 2 15:04:05 UTC 2006", "Mon Jan 2 15:04:05 2006 -0700", "Mon, 2 Jan 2006 15:04:05 -0700", "Mon, 2 Jan 2006 15:04:05 GMT",
	} {
		if at, err := time.Parse(layout, text); err == nil {
			return at, nil
		}
	}
	return time.Time{}, errTime
}

// zoneOf returns a zone as RFC 3339 writes it.
func zoneOf(text string) (zone string, ok bool) {
	if part := offset.FindStringSubmatch(text); part != nil {
		return part[1] + ":" + cmp.Or(part[2], "00"), true
	}
	return "Z", text == "Z" || text == "UTC" || text == "GMT"
}
