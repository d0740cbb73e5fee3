// Package repo finds the root of the repository, for tests in any folder and any module.
package repo

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// Root returns the repository around the working directory, which for a test is its package's directory.
func Root() (string, error) {
	wd, err := os.Getwd()
	if err != nil {
		return "", fmt.Errorf("find the repository: %w", err)
	}
	for dir := wd; ; dir = filepath.Dir(dir) {
		// Not go.mod: a nested module (an example, a benchmark) has one too.
		_, err := os.Stat(filepath.Join(dir, "test", "servers", "pom.xml"))
		if err == nil {
			return dir, nil
		}
		if !errors.Is(err, os.ErrNotExist) {
			return "", fmt.Errorf("find the repository around %s: %w", wd, err)
		}
		if dir == filepath.Dir(dir) {
			return "", fmt.Errorf("%s is not inside the repository (no test/servers/pom.xml above it)", wd)
		}
	}
}

// Path returns the absolute path for one that starts at the root, such as docs/runbooks.md.
// It panics outside the repository, where no test runs.
func Path(name string) string {
	root, err := Root()
	if err != nil {
		panic(err)
	}
	return root + "/" + name
}
