// Command site prepares the manual for the site generator Zensical; `make docs` runs both. It copies the pages into the directory that is its
// argument, and writes the generator's configuration there. The pages and their navigation are those of the index, docs/README.md.
package main

import (
	"errors"
	"fmt"
	"log"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const repository = "https://github.com/walferry/walferry/blob/main/"

var (
	link  = regexp.MustCompile(`\]\(([^):#\s]+)`)
	entry = regexp.MustCompile(`(?m)^## (.*)$|^- \[(.*)\]\((.*)\)$`)
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: go run ./docs/site DIRECTORY")
	}
	if err := prepare(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func prepare(dir string) error {
	index, indexErr := os.ReadFile("docs/README.md")
	settings, settingsErr := os.ReadFile("docs/site/mkdocs.yml")
	if err := errors.Join(indexErr, settingsErr); err != nil {
		return err
	}
	nav, pages := navigation(string(index))
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			return err
		}
		if err := write(filepath.Join(dir, page), relink(page, string(text), pages)); err != nil {
			return err
		}
	}
	if err := os.CopyFS(filepath.Join(dir, "docs/images"), os.DirFS("docs/images")); err != nil {
		return err
	}
	if err := writeRedirects(filepath.Join(dir, "docs"), pages); err != nil {
		return err
	}
	return write(filepath.Join(dir, "mkdocs.yml"), string(settings)+nav)
}

// navigation returns the generator's key nav for the index, and the paths of all pages.
func navigation(index string) (nav string, pages []string) {
	nav, pages = "nav:\n  - Contents: README.md\n", []string{"docs/README.md"}
	for _, match := range entry.FindAllStringSubmatch(index, -1) {
		section, title, page := match[1], match[2], match[3]
		if section != "" {
			nav += fmt.Sprintf("  - %q:\n", section)
			continue
		}
		nav += fmt.Sprintf("      - %q: %q\n", title, page)
		pages = append(pages, "docs/"+page)
	}
	return nav, pages
}

// relink lets the links to files outside of the site lead to the repository. A broken link stays, so that the generator reports it.
func relink(page, text string, pages []string) string {
	return link.ReplaceAllStringFunc(text, func(match string) string {
		target := path.Join(path.Dir(page), strings.TrimPrefix(match, "]("))
		_, err := os.Stat(target)
		if err != nil || slices.Contains(pages, target) || path.Dir(target) == "docs/images" {
			return match
		}
		return "](" + repository + target
	})
}

func write(name, text string) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	return os.WriteFile(name, []byte(text), 0o644)
}
