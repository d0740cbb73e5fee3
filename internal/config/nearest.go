package config

import "strings"

// nearest returns the candidate that name is most likely a misspelling of, or "" if there is none.
func nearest(name string, candidates []string) string {
	for edits := range 3 {
		for _, candidate := range candidates {
			if edits < len(candidate) && isNear(strings.ToLower(name), candidate, edits) {
				return candidate
			}
		}
	}
	return ""
}

// IsNear reports whether one name may be a misspelling of the other.
func IsNear(a, b string) bool { return isNear(a, b, 2) }

// isNear reports whether the Levenshtein distance between a and b, counted in bytes, is at most edits.
func isNear(a, b string, edits int) bool {
	switch {
	case edits < 0:
		return false
	case a == "" || b == "":
		return len(a)+len(b) <= edits
	case a[0] == b[0]:
		return isNear(a[1:], b[1:], edits)
	}
	return isNear(a[1:], b, edits-1) || isNear(a, b[1:], edits-1) || isNear(a[1:], b[1:], edits-1)
}
