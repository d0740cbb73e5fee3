package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

const (
	timesFile   = "test/parts/times.txt"
	timesHeader = "# The seconds that each job took. They only order the queue. `make test-all RECORD=1` writes them.\n"
)

// times are the seconds that jobs have taken, by their titles.
type times map[string]int

func readTimes(root string) (times, error) {
	text, err := os.ReadFile(filepath.Join(root, timesFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	known := times{}
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		number, title, _ := strings.Cut(line, " ")
		known[title], err = strconv.Atoi(number)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", timesFile, err)
		}
	}
	return known, nil
}

// write stores the times of these jobs, and forgets those of all others.
func (t times) write(root string, jobs []job) error {
	text := timesHeader
	for _, j := range jobs {
		if seconds, ok := t[j.title()]; ok {
			text += fmt.Sprintf("%5d %s\n", seconds, j.title())
		}
	}
	return os.WriteFile(filepath.Join(root, timesFile), []byte(text), 0o644)
}

// longestFirst sorts jobs so that no long one begins near the end.
// A job without a time may be long, so it comes first.
func (t times) longestFirst(jobs []job) {
	seconds := func(j job) int {
		if known, ok := t[j.title()]; ok {
			return known
		}
		return math.MaxInt
	}
	slices.SortStableFunc(jobs, func(a, b job) int { return cmp.Compare(seconds(b), seconds(a)) })
}
