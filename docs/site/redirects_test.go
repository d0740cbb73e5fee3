package main

import (
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestEachFormerPageLeadsToASectionOfTheSite(t *testing.T) {
	dir := t.TempDir()
	t.Chdir("../..")
	if err := prepare(dir); err != nil {
		t.Fatal(err)
	}
	read := func(name string) string {
		t.Helper()
		text, err := os.ReadFile(filepath.Join(dir, "docs", name))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	refresh := regexp.MustCompile(`content="0; url=(.*)"`)
	for former := range redirects {
		if _, err := os.Stat("docs/" + former); err == nil {
			t.Errorf("%s still exists", former)
		}
		from := url.URL{Path: "/" + strings.TrimSuffix(former, ".md") + "/"}
		to, err := from.Parse(refresh.FindStringSubmatch(read(from.Path + "index.html"))[1])
		if err != nil {
			t.Fatal(err)
		}
		if file, outside := strings.CutPrefix(to.String(), repository); outside {
			if _, err := os.Stat(file); err != nil {
				t.Errorf("%s leads to %s: %v", former, to, err)
			}
			continue
		}
		page := strings.NewReplacer(":", "", "'", "").Replace(read(strings.TrimSuffix(to.Path, "/") + ".md"))
		heading := "# " + strings.ReplaceAll(to.Fragment, "-", " ")
		if !strings.Contains(strings.ToLower(page), heading) {
			t.Errorf("%s leads to %s, which does not exist", former, to)
		}
	}
}
