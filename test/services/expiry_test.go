package services

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/consume/subscribe"
)

// onLogs runs a test on the brokers that number their records, and so can tell that some are gone.
func onLogs(t *testing.T, test func(s *subscription, deleteLetters func())) {
	t.Helper()
	t.Parallel()
	t.Run("kafka", func(t *testing.T) {
		t.Parallel()
		s := newSubscription(t, newKafkaTopic(t))
		admin := newStream(t, 1).admin
		test(s, func() {
			const end = -1
			_, err := admin.DeleteRecords(t.Context(), kadm.OffsetsList{{Topic: s.address().DeadLetters, At: end}}.Offsets())
			must(t, err)
		})
	})
	t.Run("nats", func(t *testing.T) {
		j, s := onJetStream(t)
		test(s, func() { must(t, j.dead.Purge(t.Context())) })
	})
}

// A group whose offsets have expired looks like a new one, so both get the warning, and both run.
func TestAGroupWithoutOffsetsSaysWhereItBegins(t *testing.T) {
	onLogs(t, func(s *subscription, _ func()) {
		levelOfStart := func(group string) string {
			log := new(logbook)
			cfg := s.config(subscribe.Config{Log: log.logger()})
			cfg.Group += group
			s.produce(5, 1)
			i := s.run(s.consumer(cfg, s.note))
			s.await(s.sent)
			i.stop()
			for line := range strings.Lines(log.String()) {
				if strings.Contains(line, "has no offset") {
					s.t.Log(line)
					return strings.Fields(line)[1]
				}
			}
			return "none"
		}
		equal(s.t, "on a complete topic", levelOfStart("-a"), "level=INFO")
		s.expire()
		equal(s.t, "with offsets", levelOfStart("-a"), "none")
		equal(s.t, "after deleted records", levelOfStart("-b"), "level=WARN")
	})
}

func TestDeletedDeadLettersAreReported(t *testing.T) {
	onLogs(t, func(s *subscription, deleteLetters func()) {
		at := s.address()
		list := []string{"list", at.DeadLetters}
		replay := []string{"replay", at.DeadLetters, "--group", at.Group}
		hasNote := func(output string) bool { return strings.Contains(output, "note:") }
		s.giveUp(0, 1).stop() // waits until the broker has the new topics
		equal(s.t, "a note without any letters", hasNote(s.dlq(0, ": 0\n", list...)), false)
		i := s.giveUp(3, 1)
		s.replay(0, ": 3 sent")
		s.await(3)
		i.stop()
		equal(s.t, "a note after a replay", hasNote(s.dlq(0, ": 0\n", list...)), false)

		deleteLetters()
		i = s.giveUp(2, 1)
		equal(s.t, "a note about replayed letters", hasNote(s.dlq(0, ": 2 sent", replay...)), false)
		s.await(5)
		i.stop()

		s.giveUp(4, 1).stop()
		deleteLetters()
		deleted := map[string]string{"nats": "9", "kafka": "11"} // Kafka's topic also had the marks of two replays
		s.t.Log(s.dlq(0, "up to "+deleted[at.Broker]+" ", list...))
		s.dlq(1, "up to 4 ", replay...)
		s.giveUp(1, 1).stop()
		s.t.Log(s.dlq(0, "up to 4 ", replay...))
	})
}
