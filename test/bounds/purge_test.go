package bounds

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestPurgeKeepsTheOutcomeOfClosedLetters(t *testing.T) {
	onEachSource(t, func(t *testing.T, source string) {
		const withPayload = "SELECT string_agg(substring(encode(wal, 'escape') FROM 'secret-[a-z]+'), ' ' ORDER BY number) FROM walferry_state.dead_letters"
		s := newShop(site.New(t)).configure(source, deadLetters)
		s.Do(0, "init")
		s.Run()
		s.writePoison("secret-closed")
		s.writePoison("secret-open")
		s.write("good")
		s.await("good")
		id := s.Query("SELECT id FROM outbox WHERE payload::text ~ 'closed'")
		first := s.Query("SELECT position FROM walferry_state.dead_letters ORDER BY number LIMIT 1")
		site.Await(t, "the discard", func() error { // the checkpoint must pass the letter first
			retry := s.Start("dlq", "retry", "--discard", first)
			retry.Wait()
			return contains(retry.Output(), "1 discarded")
		})
		s.AwaitQuery("secret-closed secret-open", withPayload)

		s.Do(0, "dlq purge", "the events of 1 closed")
		s.AwaitQuery("secret-open", withPayload)
		s.Do(0, "dlq purge", "the events of 0 closed")
		s.Do(0, "find "+id, ": discarded")
		if said := s.Do(0, "dlq list"); strings.Count(said, "public.outbox") != 1 {
			t.Errorf("want one open letter: %s", said)
		}

		// Another row with that id is another event.
		s.Exec("DELETE FROM outbox WHERE id = $1", id)
		s.Exec(`INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES ($1, 'order', 'p', 'placed', '"again"')`, id)
		s.await("again")
		site.Await(t, "a delivered event", func() error {
			find := s.Start("find", id)
			find.Wait()
			return contains(find.Output(), ": delivered")
		})
	})
}
