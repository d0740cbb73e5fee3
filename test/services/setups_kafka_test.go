package services

import (
	"fmt"

	"github.com/walferry/walferry/consume/subscribe"
)

var kafkaSetups = map[string]func(*trial){
	"exactly once": func(r *trial) {
		r.onKafka("")
		r.sink += "\ndelivery: exactly_once"
		r.init()
		r.delivers()
	},
	"state in Postgres and the partitioner of librdkafka": func(r *trial) {
		r.onKafka("partitioner: crc32")
		r.sink += "\nstate: {store: postgres}"
		r.init()
		r.delivers()
	},
}

// onKafka creates the topics of events and of dead letters on the shared broker. keys go below kafka.
func (r *trial) onKafka(keys string) {
	r.t.Helper()
	addrs, err := kafka()
	must(r.t, err)
	s := newStream(r.t, 3)
	s.create(s.name+".dead", 1, nil)
	r.sink = fmt.Sprintf("kafka: {brokers: '%s', %s}", addrs, keys)
	r.topic = s.name
	r.groups = []subscribe.Config{{Group: s.name, Topics: []string{s.name}, DeadLetters: s.name + ".dead"}}
	r.join = (&kafkaTopic{stream: s}).consumer
}
