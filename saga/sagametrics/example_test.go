package sagametrics_test

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagametrics"
)

var engine *saga.Engine // the result of saga.NewEngine

func Example() {
	prometheus.MustRegister(sagametrics.New(engine))
}
