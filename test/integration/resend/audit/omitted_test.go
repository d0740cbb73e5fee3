package audit

import "testing"

func TestRowsThatABackfillLeftOutAreNotVerified(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("")
		s.Exec(insert("outbox", 3, 5))
		s.Use(audited, timed)
		s.Do(0, "init --backfill --where seq<3")
		s.stream()
		s.expect(verdict{Unknown: 3})
		s.smuggle()
		s.Do(0, "audit --repair", "rows published: 2")
		s.expect(verdict{Unknown: 3})
	})
}
