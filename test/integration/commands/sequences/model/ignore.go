package model

// Ignore notes that the configuration ignores a topic that has had no events so far. Nobody waits for them, and none may be published.
func (m *Model) Ignore(topic string) { m.ignored = topic }

func (m *Model) ignores(e *Event) bool { return m.ignored != "" && e.Topic == m.ignored }

// TakeBack notes that the topic is no longer ignored. It returns the events that still have their rows, and hides them. These rows must stay.
func (m *Model) TakeBack() (events []int) {
	for _, e := range m.events {
		switch {
		case !m.ignores(e):
		case e.gone:
			e.givenUp = true
		default:
			e.Hidden = true
			events = append(events, e.N)
		}
	}
	m.ignored = ""
	return events
}

// GiveUp notes that the user has settled these events. Unlike discarded ones, a replay or a repair may still publish them.
func (m *Model) GiveUp(events []int) {
	m.irregular = true
	for _, n := range events {
		m.events[n-1].givenUp = true
	}
}
