package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestTheIndexHasEveryPage(t *testing.T) {
	all := pages(t)
	for path := range all {
		inManual := !strings.HasPrefix(path, "../") && !strings.HasPrefix(path, "adr/") && path != "README.md"
		if inManual && !strings.Contains(all["README.md"], "]("+path+")\n") {
			t.Errorf("add %s to docs/README.md", path)
		}
	}
}

// shipped returns the text of the code and the files for deployments, by path.
func shipped(t *testing.T) map[string]string {
	texts, wanted := map[string]string{}, regexp.MustCompile(`\.(go|ya?ml|sql|service)$`)
	err := filepath.WalkDir("..", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (strings.HasPrefix(path, "../.") || path == "../test" || path == "../dist"):
			return fs.SkipDir
		case entry.IsDir() || !wanted.MatchString(path) || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		text, err := os.ReadFile(path)
		texts[path] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return texts
}

func TestMessagesNameCurrentPages(t *testing.T) {
	all, mention, mentions := pages(t), regexp.MustCompile(`docs/([\w/-]+\.md)`), 0
	for path, text := range shipped(t) {
		for _, match := range mention.FindAllStringSubmatch(text, -1) {
			mentions++
			if all[match[1]] == "" {
				t.Errorf("%s: %s does not exist", path, match[0])
			}
		}
	}
	if mentions == 0 {
		t.Error("found no names of pages: does the test still look in the right places?")
	}
}

// Alerts and messages of 0.9.0 lead to these places, so a redirect of the site is not enough.
func TestReleasedMessagesFindTheirPlaces(t *testing.T) {
	all := pages(t)
	for page, heading := range map[string]string{
		"guides/debezium.md":   "The switch from decoderbufs",
		"guides/install.md":    "Remove",
		"guides/kafka.md":      "The checkpoint topic",
		"guides/moving.md":     "Run a copy beside the original",
		"guides/production.md": "Go to production",
		"guides/providers.md":  "Connections",
		"guides/records.md":    "Reshape events with a trigger",
		"guides/tables.md":     "Use an existing table",
		"guides/upgrade.md":    "From 0.8.0 or earlier",
	} {
		if !strings.Contains(all[page], "# "+heading+"\n") {
			t.Errorf("%s lacks the heading %q", page, heading)
		}
	}
}

func TestTroubleshootingQuotesRealMessages(t *testing.T) {
	var code strings.Builder
	for _, text := range shipped(t) {
		code.WriteString(text)
	}
	_, section, _ := strings.Cut(pages(t)["reference/errors.md"], "## By error text")
	rows := regexp.MustCompile("(?m)^\\| `([^|]+)` \\|").FindAllStringSubmatch(section, -1)
	if len(rows) == 0 {
		t.Fatal("found no table of messages")
	}
	for _, row := range rows {
		for message := range strings.SplitSeq(row[1], "`, `") {
			if !strings.Contains(code.String(), message) {
				t.Errorf("no message contains %q", message)
			}
		}
	}
}
