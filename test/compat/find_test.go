package compat

import "slices"

// finds requires that today's `walferry find` gives each of these events its state.
func (w *world) finds(states map[string]string) {
	w.Helper()
	for id, want := range states {
		find := w.start(today, "find", id, "--json")
		find.Wait() // some states are an error
		if got := texts(find.Stdout(), "[].events[].state"); !slices.Equal(got, []string{want}) {
			w.Errorf("event %s: want the state %q in %s", id, want, find.Output())
		}
	}
}
