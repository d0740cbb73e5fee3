package bounds

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestDoctorChecksDelivery(t *testing.T) {
	onEachSource(t, func(t *testing.T, source string) {
		const unknown = "unknown for rows from before"
		s := newShop(site.New(t)).configure(source, deadLetters)
		s.Do(0, "init")
		bridge := s.Run()
		s.writePoison("bad")
		s.write("good")
		s.await("good")
		bridge.Stop()
		if said := s.Do(1, "doctor", "1 are open"); strings.Contains(said, unknown) {
			t.Errorf("doctor doubts the delivery without a gap: %s", said)
		}

		s.Exec("DROP SCHEMA walferry_state CASCADE")
		s.Exec("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = current_database()")
		s.Do(0, "init --accept-gap")
		s.Exec("INSERT INTO walferry_state.checkpoints VALUES ($1, $1 || '/dead/1', 'not JSON')", s.name+"/walferry_"+s.name)
		s.Do(1, "doctor", unknown, "settle --assume-delivered", "cannot be read")
	})
}
