package prommetrics

import (
	"fmt"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/consume/subscribe"
)

func TestASubjectForEachKey(t *testing.T) {
	m, registry := New(), prometheus.NewPedanticRegistry()
	registry.MustRegister(m)
	for i := range 3 * maxTopics {
		m.Hooks().Result(subscribe.Result{Group: "g", Topic: fmt.Sprint("order.\xff", i), Outcome: subscribe.Handled})
	}
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	series, sum := families[0].GetMetric(), 0.0
	for _, s := range series {
		sum += s.GetCounter().GetValue()
	}
	if want := 2 * (maxTopics + 1); len(series) != want || sum != 3*maxTopics { // each topic also has 0 dead letters
		t.Errorf("got %d series with the sum %v, want %d with %d", len(series), sum, want, 3*maxTopics)
	}
}
