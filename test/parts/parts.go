package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/goccy/go-yaml"
)

const partsFile = "test/parts/parts.yaml"

// levels say when a part runs.
var levels = []string{"test", "ci", "regression", "long"}

// part is an entry of parts.yaml, whose first comment explains the keys.
type part struct {
	Name    string   `yaml:"name"`
	Level   string   `yaml:"level"`
	About   string   `yaml:"about"`
	Needs   []string `yaml:"needs"`
	Flags   string   `yaml:"flags"`
	Verbose bool     `yaml:"verbose"`
	Runs    []run    `yaml:"runs"`
}

// run is a call of make, or a call of `go test` for each folder of In.
type run struct {
	Make  string `yaml:"make"`
	Alone bool   `yaml:"alone"`

	In     string `yaml:"in"`
	Except string `yaml:"except"`
	Tags   string `yaml:"tags"`
	Tests  string `yaml:"tests"`
	Run    string `yaml:"run"`
	Skip   string `yaml:"skip"`
	Bench  string `yaml:"bench"`
	Flags  string `yaml:"flags"`
	Env    string `yaml:"env"`
	Race   bool   `yaml:"race"`
}

func readParts(root string) ([]part, error) {
	text, err := os.ReadFile(filepath.Join(root, partsFile))
	if err != nil {
		return nil, err
	}
	parts, err := parseParts(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", partsFile, err)
	}
	return parts, nil
}

func parseParts(text []byte) ([]part, error) {
	var parts []part
	// The library takes a key that overrides a merged one for a duplicate.
	if err := yaml.UnmarshalWithOptions(text, &parts, yaml.DisallowUnknownField(), yaml.AllowDuplicateMapKey()); err != nil {
		return nil, err
	}
	seen := map[string]bool{}
	for _, p := range parts {
		if seen[p.Name] {
			return nil, fmt.Errorf("two parts are named %s", p.Name)
		}
		seen[p.Name] = true
		if err := p.check(); err != nil {
			return nil, fmt.Errorf("part %s: %w", p.Name, err)
		}
	}
	return parts, nil
}

func (p part) check() error {
	if !slices.Contains(levels, p.Level) {
		return fmt.Errorf("the level is %q, want one of %v", p.Level, levels)
	}
	if len(p.Runs) == 0 {
		return errors.New("it has no runs")
	}
	for _, r := range p.Runs {
		if err := r.check(p.Level); err != nil {
			return err
		}
	}
	return nil
}

func (r run) check(level string) error {
	isMake := r.Make != "" && r == run{Make: r.Make, Alone: r.Alone}
	isTest := r.Make == "" && r.In != ""
	switch {
	case !isMake && !isTest:
		return errors.New("a run must have either `in`, or only `make`")
	case r.Run != "" && r.Tests != "":
		return errors.New("a run has both `run` and `tests`")
	case r.Run != "" && level != "long":
		return errors.New("only a long part may choose tests by patterns: name them in `tests`")
	}
	return nil
}

// choose returns the parts that have one of these names or levels, in the order of the file.
func choose(parts []part, words []string) ([]part, error) {
	if len(words) == 0 {
		return nil, errors.New("name a part or a level: `make test-all PART=list` lists them")
	}
	for _, word := range words {
		if !slices.ContainsFunc(parts, func(p part) bool { return p.is(word) }) {
			return nil, fmt.Errorf("there is no part or level %q: `make test-all PART=list` lists them", word)
		}
	}
	var chosen []part
	for _, p := range parts {
		if slices.ContainsFunc(words, p.is) {
			chosen = append(chosen, p)
		}
	}
	return chosen, nil
}

func (p part) is(nameOrLevel string) bool { return p.Name == nameOrLevel || p.Level == nameOrLevel }

// timeout returns the time after which `go test` gives up a package, and prints where its tests wait.
func (p part) timeout() string {
	if p.Level == "long" {
		return "5h"
	}
	return "45m"
}
