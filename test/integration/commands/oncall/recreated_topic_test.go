package oncall

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

func TestADeletedTopicIsCreatedAgain(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp(dated)
		bridge := d.Run()
		d.write("order", "a", "1")
		d.awaitEvents(1)
		for rows := 2; rows <= 3; rows++ { // the new topic is deleted too
			d.Do(0, "prune --keep 1h") // it waits until the progress is stored
			d.deleteTopic(false)
			d.write("order", "a", "2")
			bridge.AwaitOutput("created a deleted topic again, with default settings")
			d.awaitEvents(1)
			d.pruneKeeps(rows)
		}
		awaitText(d.T, bridge, "/status", "deleted topic "+d.topic(), "walferry repair")
		d.pruneAllAfter("repair --yes")
		d.awaitEvents(3)
	}, onKafka, exactlyOnce, polled)
}

func TestOtherDeletedTopicsStillHalt(t *testing.T) {
	with := func(name, table, keys string) variant {
		return variant{name: name, database: onKafka.database, table: table, rest: strings.Replace(kafkaKeys, "topics: {", keys, 1)}
	}
	compacted := with("compacted", "", "topics: {")
	owned := with("create is false", "", "topics: {create: false, ")
	letters := with("dead letters", "on_poison: dead_letter", "max_record: 1KiB, topics: {")
	onEach(t, func(d *desk) {
		create := func(topic, policy string) {
			_, err := kadm.NewClient(d.client()).CreateTopic(d.T.Context(), 1, 1, map[string]*string{"cleanup.policy": &policy}, topic)
			d.Check(err)
		}
		topic := d.topic()
		switch d.variant {
		case compacted:
			create(topic, "compact")
		case owned:
			create(topic, "delete")
			create(d.Name+".checkpoints", "compact")
		case letters:
			topic = d.Name + ".dead"
		}
		payload := `"` + strings.Repeat("x", 2000) + `"`
		d.setUp(dated)
		bridge := d.Run()
		d.write("order", "a", payload)
		d.CaughtUp()
		d.deleteNamed(topic, false)
		d.write("order", "b", payload)
		bridge.AwaitOutput("has vanished after events went to it")
	}, compacted, owned, letters)
}
