package audit

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// The earlier row of a key has the later transaction ID, and is in another period, so the second repair does not read it.
func TestARepairParksARowBehindTheLetterOfAnUpdatedRow(t *testing.T) {
	with(t, onWAL, func(s *shop) {
		s.create("seq")
		s.start(site.Keys{Sink: "max_record: 1KiB", Table: "on_poison: dead_letter, park_keys: true"})
		s.send(3, 7)
		s.Exec(staged + "INSERT INTO part (seq, at, payload) VALUES (1000, " + hour(3) + ", to_json(repeat('x', 2000)))")
		s.Exec("CREATE TABLE later (LIKE outbox INCLUDING ALL); INSERT INTO later (seq, at) VALUES (2000, " + hour(5) + ")")
		s.Exec("UPDATE part SET seq = seq")

		for _, sql := range []string{attach, "ALTER TABLE outbox ATTACH PARTITION later FOR VALUES FROM (2000) TO (3000)"} {
			s.Exec(sql)
			s.awaitBridge()
			s.AwaitDo(exitUnsent, "audit", "1 unsent row")
			s.Do(0, "audit --repair", "rows published: 0")
		}
		s.Do(0, "dlq list", "an earlier event with its key is a dead letter")
	})
}
