package debezium

import (
	"strconv"
	"strings"
	"time"
)

// temporal returns the conversion for a date, a time or an interval, as with time.precision.mode=adaptive. For other types it returns nil.
func temporal(c Column) *column {
	const epoch, midnight = "1970-01-01 00:00:00", "00:00:00"
	const future, past = "9223372036825200000", "-9223372036832400000" // what the JDBC driver makes of infinity
	switch millis := 0 <= c.Modifier && c.Modifier <= 3; c.Type {
	case "date":
		return scalar(integer, logical("time.Date"), epoch, sinceEpoch(func(t time.Time) int64 { return t.Unix() / 86400 }, "-2147472692", "-2147472691"))
	case "timestamp":
		if millis {
			return scalar(long, logical("time.Timestamp"), epoch, sinceEpoch(time.Time.UnixMilli, future[:len(future)-3], past[:len(past)-3]))
		}
		return scalar(long, logical("time.MicroTimestamp"), epoch, sinceEpoch(time.Time.UnixMicro, future, past))
	case "timestamptz":
		layout := "2006-01-02T15:04:05.000000"
		if 0 <= c.Modifier && c.Modifier < 6 {
			layout = strings.TrimSuffix(layout[:20+c.Modifier], ".")
		}
		return scalar(text, logical("time.ZonedTimestamp"), epoch, func(s string) (string, bool) {
			t, ok := instant(s)
			switch {
			case !ok:
				return s, strings.HasSuffix(s, "infinity")
			case t.Year() > 9999:
				return "+" + t.Format(layout) + "Z", true
			}
			return t.Format(layout) + "Z", true
		})
	case "time":
		if millis {
			return scalar(integer, logical("time.Time"), midnight, timeOfDay(time.Millisecond))
		}
		return scalar(long, logical("time.MicroTime"), midnight, timeOfDay(time.Microsecond))
	case "interval":
		return scalar(long, logical("time.MicroDuration"), midnight, interval)
	}
	return nil
}

// sinceEpoch returns a function that converts a date or a timestamp to a number. future and past stand for infinity and -infinity.
func sinceEpoch(count func(time.Time) int64, future, past string) func(string) (string, bool) {
	return func(s string) (string, bool) {
		switch s {
		case "infinity":
			return future, true
		case "-infinity":
			return past, true
		}
		t, ok := instant(s)
		return strconv.FormatInt(count(t), 10), ok
	}
}

// instant reads a date or a timestamp as Postgres prints it in UTC. It reads the year itself, because time.Parse takes only four digits.
func instant(s string) (time.Time, bool) {
	s, bc := strings.CutSuffix(s, " BC")
	digits, rest, _ := strings.Cut(strings.TrimSuffix(s, "+00"), "-")
	year, yearErr := strconv.Atoi(digits)
	if bc {
		year = 1 - year
	}
	if !strings.Contains(rest, " ") {
		rest += " 00:00:00"
	}
	t, err := time.Parse("01-02 15:04:05", rest)
	return t.AddDate(year, 0, 0), err == nil && yearErr == nil
}

// clock reads hours, minutes and seconds, such as -03:04:05.6.
func clock(s string) (time.Duration, bool) {
	d, err := time.ParseDuration(strings.Replace(strings.Replace(s, ":", "h", 1), ":", "m", 1) + "s")
	return d.Round(time.Microsecond), err == nil
}

func timeOfDay(unit time.Duration) func(string) (string, bool) {
	return func(s string) (string, bool) {
		d, ok := clock(s)
		return strconv.FormatInt(int64(d/unit), 10), ok
	}
}

// interval converts a text such as "1 year -2 days +03:04:05.6" to microseconds.
func interval(s string) (string, bool) {
	const day, month = 86400e6, 30.4375 * 86400e6
	lengths, words := map[string]int64{"day": day, "mon": month, "year": 12 * month}, strings.Fields(s)
	var micros int64
	for ; len(words) > 1; words = words[2:] {
		n, err := strconv.ParseInt(words[0], 10, 64)
		micros += n * lengths[strings.TrimSuffix(words[1], "s")]
		if err != nil {
			return "", false
		}
	}
	d, ok := clock(append(words, "0")[0])
	seconds := float64(micros+d.Microseconds()) / 1e6 // Debezium has them in a double, and sometimes loses a microsecond
	return strconv.FormatInt(int64(seconds*1e6), 10), ok
}
