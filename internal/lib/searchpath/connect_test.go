package searchpath

import (
	"regexp"
	"testing"
)

var paths = map[string]string{
	`"$user", public`:    `pg_catalog, "$user", "public"`,
	`$user,Shop`:         `pg_catalog, "$user", "shop"`,
	`public, pg_catalog`: `pg_catalog, "public", "pg_catalog"`,
	`"A, ""b""" , Äb`:    `pg_catalog, "A, ""b""", "Äb"`,
	`a;b"c`:              `pg_catalog, "a;b""c"`,
	`""`:                 `pg_catalog`,
	``:                   `pg_catalog`,
}

func TestAfterCatalog(t *testing.T) {
	for path, want := range paths {
		if got := afterCatalog(path); got != want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
}

func FuzzAfterCatalog(f *testing.F) {
	for path := range paths {
		f.Add(path)
	}
	onlyNames := regexp.MustCompile(`^pg_catalog(, "([^"]|"")*")*$`)
	f.Fuzz(func(t *testing.T, path string) {
		if got := afterCatalog(path); !onlyNames.MatchString(got) {
			t.Errorf("got %s, want only quoted names", got)
		}
	})
}
