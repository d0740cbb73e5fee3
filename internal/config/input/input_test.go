package input_test

import (
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/event"
)

const day = 24 * time.Hour

var durations = map[string]time.Duration{
	"0": 0, "500ms": 500 * time.Millisecond, "1h30m": 90 * time.Minute, "-1s": -time.Second, ".5h": 30 * time.Minute,
	"7d": 7 * day, "65535d": 65535 * day, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, "2w": 14 * day, " 7D\r": 7 * day,
	"5min": 5 * time.Minute, "2 Hours 30 minutes": 150 * time.Minute, "10\u00a0s": 10 * time.Second, "10S": 10 * time.Second,
	"PT30S": 30 * time.Second, "PT1M": time.Minute, "P1DT12H": 36 * time.Hour, "P2W": 14 * day,
}

func TestDuration(t *testing.T) {
	for text, want := range durations {
		if got, ok := input.Duration(text); got != want || !ok {
			t.Errorf("%q: got %v, %t, want %v", text, got, ok, want)
		}
	}
	for _, text := range []string{"", "10", "d", "1M", "P1M", "P", "PT", "1y", "1 month", "1,5h", "-7d", "1d 5", "1:30", "106752d", "106751d24h", "99999999999w"} {
		if got, ok := input.Duration(text); ok {
			t.Errorf("%q: got %v, want a refusal", text, got)
		}
	}
}

func FuzzDuration(f *testing.F) {
	for text := range durations {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, ok := input.Duration(text)
		if want, err := time.ParseDuration(text); err == nil && (got != want || !ok) {
			t.Errorf("got %v, %t, want Go's %v", got, ok, want)
		}
		if got < 0 && !strings.Contains(text, "-") {
			t.Errorf("got %v, which has overflowed", got)
		}
	})
}

var sizes = map[string]int64{
	"0": 0, "1000000": 1e6, "12B": 12, "1KB": 1000, "10KiB": 10 << 10, "1MB": 1e6, "64MiB": 64 << 20, "2GB": 2e9, "8589934591GiB": 8589934591 << 30,
	"10Gi": 10 << 30, "10gb": 10e9, "10G": 10e9, "1.5GiB": 3 << 29, "1 mib\r": 1 << 20, "1TiB": 1 << 40, "0.5kB": 500,
}

func TestSize(t *testing.T) {
	for text, want := range sizes {
		if got, ok := input.Size(text); got != want || !ok {
			t.Errorf("%q: got %d, %t, want %d", text, got, ok, want)
		}
	}
	for _, text := range []string{"", "MiB", "-1", "1BB", "1,5GiB", "1,500MB", "1.000", "1.000.000", "8589934592GiB", "9223372036854775808"} {
		if got, ok := input.Size(text); ok {
			t.Errorf("%q: got %d, want a refusal", text, got)
		}
	}
}

func FuzzSize(f *testing.F) {
	for text := range sizes {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, ok := input.Size(text)
		if again, _ := input.Size(strconv.FormatInt(got, 10)); got < 0 || again != got || !ok && got != 0 {
			t.Errorf("got %d, %t, and %d from that number", got, ok, again)
		}
	})
}

var (
	now   = time.Date(2026, 3, 8, 10, 0, 0, 0, time.UTC)
	times = map[string]string{
		"2026-03-01T10:00:00Z":           "2026-03-01T10:00:00Z",
		"2026-03-01t10:00:00z":           "2026-03-01T10:00:00Z",
		"2026-03-01T11:00:00.5+01:00":    "2026-03-01T10:00:00.5Z",
		" 2026-03-01 10:00:00.038672+00": "2026-03-01T10:00:00.038672Z", // psql
		"2026-03-01 15:30:00+05:30":      "2026-03-01T10:00:00Z",
		"2026-03-01 10:00:00.038 UTC":    "2026-03-01T10:00:00.038Z", // Postgres' log
		"2026-03-01 02:00:00 -0800":      "2026-03-01T10:00:00Z",
		"2026-03-01 11:00:00 +0100 CET":  "2026-03-01T10:00:00Z",
		"2026-03-01T11:00:00,5+0100":     "2026-03-01T10:00:00.5Z",
		`"2026-03-01 10:00Z"`:            "2026-03-01T10:00:00Z",
		"Sun Mar  1 10:00:00 UTC 2026":   "2026-03-01T10:00:00Z",
		"Sun Mar 1 11:00:00 2026 +0100":  "2026-03-01T10:00:00Z",
		"Sun, 01 Mar 2026 10:00:00 GMT":  "2026-03-01T10:00:00Z",
		"7d":                             "2026-03-01T10:00:00Z",
		"45 min ago":                     "2026-03-08T09:15:00Z",
		"2026-03-01 10:00:00":            "needs its time zone",
		"2026-03-01":                     "needs its time zone",
		"2026-03-01 10:00:00 CST":        "needs its time zone",
		"2026-03-01 10:00:00 UTC+1":      "needs its time zone", // POSIX means west of Greenwich
		"Sun Mar  1 10:00:00 CET 2026":   "is neither",
		"2026-02-30 10:00:00+00":         "is neither",
		"01/03/2026 10:00:00+00":         "is neither",
		"-5m":                            "is neither",
		"yesterday":                      "is neither",
	}
)

func TestTime(t *testing.T) {
	for text, want := range times {
		at, err := input.Time(text, now)
		got := at.UTC().Format(time.RFC3339Nano)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func FuzzTime(f *testing.F) {
	for text := range times {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := input.Time(text, now)
		if want, invalid := time.Parse(time.RFC3339, text); invalid == nil && (err != nil || !got.Equal(want)) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
	})
}

const position = "7312345678901234567/1/0/15A1DB3/4"

var positions = []string{
	position, strings.ToLower(position), " " + position + "\r\n", `"` + position + `"`, "7312345678901234567/1/0/015A1DB3/4",
	"walferry-position:" + position, "walferry-position=" + position, `"walferry-position": "` + position + `"`,
}

func TestPositionAndLSN(t *testing.T) {
	for _, text := range positions {
		if got, ok := input.Position(text); !ok || got.String() != position {
			t.Errorf("%q: got the position %v, %t", text, got, ok)
		}
		if got, ok := input.LSN(text); !ok || got.String() != position {
			t.Errorf("%q: got the LSN of %v, %t", text, got, ok)
		}
	}
	for _, text := range []string{"0/15A1DB3", " 0/015a1db3 ", "'0/15A1DB3'"} {
		if got, ok := input.LSN(text); !ok || got != (event.Position{CommitLSN: 0x15A1DB3}) {
			t.Errorf("%q: got %+v, %t", text, got, ok)
		}
		if got, ok := input.Position(text); ok {
			t.Errorf("%q: got the position %v", text, got)
		}
	}
	for _, text := range []string{"", "0/0", "15A1DB3", "1/0/15A1DB3/4", "7/1/0/0/4", "7/1/0/G/4", position + "/1"} {
		if got, ok := input.LSN(text); ok {
			t.Errorf("%q: got %+v, want a refusal", text, got)
		}
	}
}

func FuzzPosition(f *testing.F) {
	for _, text := range append(positions, "16/B374D848") {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, ok := input.Position(text)
		if again, err := event.ParsePosition(got.String()); ok && (err != nil || again != got) {
			t.Errorf("got %+v, which walferry does not write", got)
		}
		if want, err := event.ParsePosition(text); err == nil && got != want {
			t.Errorf("got %v, want %v", got, want)
		}
		if want, err := event.ParseLSN(text); err == nil {
			if got, _ := input.LSN(text); got.CommitLSN != want {
				t.Errorf("got %v, want %v", got.CommitLSN, want)
			}
		}
	})
}

func FuzzDecode(f *testing.F) {
	f.Add("pässword 🔑\r\n")
	f.Fuzz(func(t *testing.T, text string) {
		input.Decode([]byte(text))
		if !utf8.ValidString(text) {
			return
		}
		var little, big []byte
		for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
			little, big = append(little, byte(unit), byte(unit>>8)), append(big, byte(unit>>8), byte(unit))
		}
		for _, data := range [][]byte{little, big, []byte("\ufeff" + text)} {
			if got := string(input.Decode(data)); got != text {
				t.Errorf("%q: got %q, want %q", data, got, text)
			}
		}
	})
}
