package replication

import "testing"

// Postgres' own judgement stands in pg_stat_replication: TestSynchronousStandby compares.
func TestParseStandbyList(t *testing.T) {
	for names, want := range map[string]StandbyList{
		"":                           EmptyList,
		"*":                          Wildcard,
		`"*"`:                        Wildcard,
		"standby1":                   NamesOthers,
		"standby1, *":                Wildcard,
		"FIRST 1 (standby1)":         NamesOthers,
		"first 2 (standby1, *)":      Wildcard,
		"ANY 1(s1,s2)":               NamesOthers,
		"2 (s1, s2, s3)":             NamesOthers,
		`1 ("Walferry/Shop")`:        NamesIt,
		`"walferry/shop", s1`:        NamesIt,
		`*, "walferry/shop"`:         NamesIt,
		`"walferry/shop2", "any 1("`: NamesOthers,
		`"say ""walferry/shop"""`:    NamesOthers,
	} {
		if got := ParseStandbyList(names, "walferry/shop"); got != want {
			t.Errorf("%s: got %d, want %d", names, got, want)
		}
	}
}
