package oncall

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

const dated = "time_column: created_at"

// deleteTopic deletes the topic of orders. If again is true, it creates an empty one with the same name.
func (d *desk) deleteTopic(again bool) {
	d.T.Helper()
	d.deleteNamed(d.topic(), again)
}

func (d *desk) deleteNamed(topic string, again bool) {
	d.T.Helper()
	client := d.client()
	admin := kadm.NewClient(client)
	_, err := admin.DeleteTopic(d.T.Context(), topic)
	d.Check(err)
	site.Await(d.T, "the topic to be deleted", func() error {
		if again {
			_, err := admin.CreateTopic(d.T.Context(), 1, 1, nil, topic)
			return err
		}
		if _, _, err := kafkaclient.FindTopic(d.T.Context(), client, topic); !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return fmt.Errorf("its lookup returns %w", err)
		}
		return nil
	})
}

// pruneKeeps runs prune, which must leave so many rows because of the deleted topic.
func (d *desk) pruneKeeps(rows int) {
	d.T.Helper()
	said := d.Do(0, "prune --keep 1ms")
	if got := d.Query("SELECT count(*) FROM outbox"); got != fmt.Sprint(rows) || !strings.Contains(said, d.topic()+" was deleted") {
		d.T.Fatalf("prune has left %s rows, want %d and the reason: %s", got, rows, said)
	}
}

// pruneAllAfter runs a command and prune until the table is empty. An open transaction of another test may hide the newest rows from both.
func (d *desk) pruneAllAfter(command string) {
	d.T.Helper()
	site.Await(d.T, "prune to delete all rows", func() error {
		d.Do(0, command)
		said := d.Do(0, "prune --keep 1ms")
		if d.Query("SELECT count(*) FROM outbox") != "0" {
			return errors.New(said)
		}
		return nil
	})
}

func TestATopicIsReplacedUnderTheBridge(t *testing.T) {
	onEach(t, func(d *desk) {
		d.partitions = 1
		d.setUp(dated)
		bridge := d.Run()
		for _, n := range []string{"1", "2", "3"} {
			d.write("order", "a", n)
		}
		d.awaitEvents(3)
		d.Do(0, "reconcile")
		bridge.Stop()
		bridge = d.Run()
		bridge.AwaitState("streaming")
		tail := d.Start("tail")
		tail.AwaitOutput("following")

		d.deleteTopic(true)
		d.pruneKeeps(3) // the bridge has had no reason to look
		d.write("order", "a", "4")
		bridge.AwaitOutput("the brokers have lost events that they had acknowledged: the topic was deleted")
		awaitText(d.T, bridge, "/status", "deleted topic "+d.topic(), "walferry repair")
		if _, metrics := bridge.Get("/metrics"); !regexp.MustCompile(`walferry_lost_offsets_total\{.*\} [3-9]\n`).MatchString(metrics) {
			d.T.Error("walferry_lost_offsets_total does not count the lost events")
		}
		tail.AwaitOutput("was deleted")
		tail.AwaitOutput("key=a 4")
		bridge.Stop()
		d.Run()
		d.pruneKeeps(4)
		d.pruneAllAfter("reconcile --repair")
		d.awaitEvents(4)
	}, onKafka, exactlyOnce, polled)
}

func TestATopicIsDeletedWhileTheBridgeIsStopped(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp(dated)
		bridge := d.Run()
		d.write("order", "a", "1")
		d.awaitEvents(1)
		bridge.Stop()
		d.deleteTopic(false)
		bridge = d.Run()
		d.pruneKeeps(1)
		bridge.AwaitOutput("the topic was deleted")
		d.Do(0, "reconcile --repair")

		d.deleteTopic(true) // only the repair has published to this one
		d.pruneKeeps(1)
		bridge.Stop()
		d.Run().AwaitOutput("topic " + d.topic() + " was deleted")
		d.pruneAllAfter("settle --assume-delivered")
	}, onKafka, polled)
}

func TestTheTopicOfABackfillIsReplaced(t *testing.T) {
	onEach(t, func(d *desk) {
		d.Exec(`CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload json,
			created_at timestamptz DEFAULT now())`)
		d.write("order", "a", "1")
		d.configure(d.entry("", dated))
		d.Do(0, "init --backfill")
		d.deleteTopic(true)
		bridge := d.Run()
		d.pruneKeeps(1)
		bridge.AwaitOutput("topic " + d.topic() + " was deleted")
		d.pruneAllAfter("reconcile --repair")
		d.awaitEvents(1)
	}, onKafka)
}
