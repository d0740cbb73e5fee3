package pg

import (
	"regexp"
	"testing"
)

var paths = map[string]string{
	`"$user", public`:             `"$user", "public"`,
	`$user,Shop`:                  `"$user", "shop"`,
	`public, pg_catalog`:          `"public"`,
	`a, PG_Catalog, "pg_catalog"`: `"a"`,
	`a, "PG_CATALOG"`:             `"a", "PG_CATALOG"`,
	`"A, ""b""" , Äb`:             `"A, ""b""", "Äb"`,
	`a;b"c`:                       `"a;b""c"`,
	`""`:                          ``,
	``:                            ``,
}

func TestAPathLosesTheCatalog(t *testing.T) {
	for path, want := range paths {
		if got := formatPath(parsePath(path), false); got != want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
}

func FuzzPath(f *testing.F) {
	for path := range paths {
		f.Add(path)
	}
	onlyNames := regexp.MustCompile(`^pg_catalog(, "([^"]|"")*")*$`)
	f.Fuzz(func(t *testing.T, path string) {
		if got := formatPath(parsePath(path), true); !onlyNames.MatchString(got) {
			t.Errorf("got %s, want only quoted names", got)
		}
	})
}
