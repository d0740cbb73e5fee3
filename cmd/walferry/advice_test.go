package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Texts that tell people to accept a gap name the command that publishes its events first, for nobody at three in the morning reads
// on; or they say that the slot has the events.
func TestNoAdviceAcceptsAGapBeforeRecover(t *testing.T) {
	root, seen := filepath.Join("..", ".."), 0
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch ext := filepath.Ext(path); {
		case err != nil:
			return err
		case entry.IsDir() && path != root && strings.HasPrefix(entry.Name(), "."):
			return fs.SkipDir
		case entry.IsDir() || strings.HasSuffix(path, "_test.go") || !slices.Contains([]string{".go", ".md", ".yml", ".yaml"}, ext):
			return nil
		case entry.Name() == "commands.md": // generated from the help, which is judged in the code
			return nil
		case entry.Name() == "polling.md", strings.HasSuffix(path, filepath.Join("configchange", "polling.go")), strings.HasSuffix(path, filepath.Join("flow", "deployment.go")): // without a slot or a store, there is nothing to recover
			return nil
		}
		text, err := os.ReadFile(path)
		n, bad := judgeAdvice(string(text))
		seen += n
		for _, block := range bad {
			t.Errorf("%s: name `walferry repair` or `walferry recover` before --accept-gap: %q", path, block)
		}
		return err
	})
	if err != nil || seen < 5 {
		t.Errorf("%d texts about --accept-gap, %v: are they written otherwise by now?", seen, err)
	}
}

// blocks end where a new thought begins: at an empty line, a row of a table, an item of a list, or a line of code.
var blocks = regexp.MustCompile(`\n\s*\n|\n\||\n\s*(?:\d\.|-) |\n\t`)

var nothingIsLost = regexp.MustCompile(`slot (still )?has|nothing is missing`)

// judgeAdvice returns how many blocks of a text name --accept-gap, and those that would lose events.
func judgeAdvice(text string) (n int, bad []string) {
	text = strings.ReplaceAll(text, "--backfill --accept-gap", "") // which publishes the rows of the gap
	for _, block := range blocks.Split(text, -1) {
		before, _, found := strings.Cut(block, "--accept-gap")
		if !found {
			continue
		}
		n++
		publishesFirst := strings.Contains(before, "recover") || strings.Contains(before, "repair")
		if !publishesFirst && !nothingIsLost.MatchString(block) {
			bad = append(bad, block)
		}
	}
	return n, bad
}

var (
	givesUp   = regexp.MustCompile(`settle --assume-delivered|dlq (skip|discard)|pg_drop_replication_slot`)
	publishes = regexp.MustCompile("`walferry (repair|replay|dlq retry|reconcile --report)|insert copies")
	// isSequence matches advice whose steps all have to be taken, so that there is no choice.
	isSequence = regexp.MustCompile(`[Tt]hen\b|afterwards|again meanwhile`)
)

// leadsWithALoss reports whether a text offers to give events up before it offers to publish them.
func leadsWithALoss(text string) bool {
	loss := givesUp.FindStringIndex(text)
	safe := publishes.FindStringIndex(text)
	return loss != nil && safe != nil && loss[0] < safe[0] && !isSequence.MatchString(text[:safe[0]])
}

func TestNoAdviceLeadsWithALoss(t *testing.T) {
	if !leadsWithALoss("if none is missing, `walferry settle --assume-delivered`. Otherwise `walferry repair`") {
		t.Error("the wrong order passes")
	}
	root := filepath.Join("..", "..")
	for _, folder := range []string{"cmd", "internal", "sink", "docs/guides", "docs/reference", "docs/runbooks.md", "deploy/helm"} {
		err := filepath.WalkDir(filepath.Join(root, folder), func(path string, _ fs.DirEntry, err error) error {
			for _, text := range adviceIn(t, path) {
				if leadsWithALoss(text) {
					t.Errorf("%s: name the command that publishes first: %q", path, text)
				}
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// adviceIn returns the messages of a Go file, or the paragraphs of a page.
func adviceIn(t *testing.T, path string) []string {
	switch {
	case strings.HasSuffix(path, "_test.go"):
	case filepath.Ext(path) == ".go":
		return messagesIn(t, path)
	case filepath.Ext(path) == ".md":
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return blocks.Split(string(text), -1)
	}
	return nil
}

// namedCommand matches a command in a line of code or in backquotes. Its group lacks the word walferry, which backquotes need not have.
var namedCommand = regexp.MustCompile("(?m)(?:^[$ ]*walferry |`walferry |`)([^`\n]+)`?")

func TestGuidesAndAlertsTeachRepair(t *testing.T) {
	for _, pattern := range []string{"README.md", "docs/runbooks.md", "docs/tutorial/*.md", "docs/guides/*.md", "deploy/prometheus/alerts.yml"} {
		paths, err := filepath.Glob(filepath.Join("..", "..", pattern))
		if len(paths) == 0 {
			t.Fatalf("no file matches %s: %v", pattern, err)
		}
		for _, path := range paths {
			if filepath.Base(path) == "upgrade.md" { // it also describes versions that have no repair
				continue
			}
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			for _, match := range namedCommand.FindAllStringSubmatch(string(text), -1) {
				if repairDoes(match[1]) {
					t.Errorf("%s names `%s`, want `walferry repair`", path, match[1])
				}
			}
		}
	}
}
