package compat

import "testing"

// The participant edits an order line, and its type has no prices. If either side is today's, the prices stay.
func TestSagaDataSurvivesARelease(t *testing.T) {
	eachReleaseFrom(t, fourth, func(t *testing.T, old *version) {
		const merged = `completed {"Lines":[{"Bin":"7","Cents":3000,"SKU":"a"},{"Cents":1200,"SKU":"b"}]}`
		const refused = `stuck {"Lines":[{"SKU":"a","Cents":3000},{"SKU":"b","Cents":1200}]}`
		withOldParticipant := merged
		if old == fourth { // its reply lacks the prices
			withOldParticipant = refused
		}
		for name, c := range map[string]struct {
			coordinator, participant *version
			want                     string
		}{
			"new coordinator": {today, old, withOldParticipant},
			"new participant": {old, today, merged},
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				w := newWorld(t)
				s := newShop(w, w.call(old, "schema"))
				s.ok(today, "init")
				s.run(today, "streaming")
				s.startService(c.participant, "pick", s.dsn, s.url)
				coordinator := s.startService(c.coordinator, "sell", s.dsn, s.url)
				const outcome = `select coalesce(max(state || ' ' || data), '')
					from coordinator.saga_instances where state <> 'running'`
				coordinator.await("the outcome of the saga", func() bool { return s.text(outcome) != "" })
				if got := s.text(outcome); got != c.want {
					t.Errorf("got %s, want %s", got, c.want)
				}
			})
		}
	})
}
