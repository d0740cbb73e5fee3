//go:build interop

package formats

import (
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// springDelivery is a line of StreamReader.java.
type springDelivery struct {
	ID        string
	EventID   string
	Duplicate bool
	Total     int // 0 for null
}

// springSite returns a generated deployment with the header that its file offers in a comment.
func springSite(t *testing.T) *site.Site {
	t.Helper()
	s := generatedSite(t)
	world.ReplaceInFile(t, s.Path, "# eventId: id", "eventId: id")
	return s
}

// readWithSpring returns the n deliveries that Spring Cloud Stream gets from the topic.
func readWithSpring(s *site.Site, n int) (deliveries []springDelivery) {
	t := s.T
	t.Helper()
	jars := readerTools(t, "java") + "/*"
	classes := t.TempDir()
	compile := exec.CommandContext(t.Context(), "javac", "-cp", jars, "-d", classes, "testdata/readers/StreamReader.java")
	if out, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("compile the reader, which needs a JDK 17 or newer: %v\n%s", err, out)
	}
	cmd := exec.CommandContext(t.Context(), "java", "-XX:TieredStopAtLevel=1", "-cp", classes+":"+jars, "readers.StreamReader",
		"--logging.level.root=warn",
		"--spring.cloud.stream.kafka.binder.brokers="+site.Kafka(t)[0],
		"--spring.cloud.stream.bindings.orders-in-0.destination="+orderTopic(s),
		"--spring.cloud.stream.bindings.orders-in-0.group="+s.Name)
	reader := site.Launch(t, cmd, io.Discard)
	site.Await(t, "the deliveries of Spring Cloud Stream", func() error {
		if reader.Ended() {
			t.Fatal("the reader has ended")
		}
		deliveries = nil
		for line := range strings.Lines(reader.Stdout()) {
			var delivery springDelivery
			if json.Unmarshal([]byte(line), &delivery) == nil { // other lines are Spring's log
				deliveries = append(deliveries, delivery)
			}
		}
		if len(deliveries) != n {
			return fmt.Errorf("got %d, want %d", len(deliveries), n)
		}
		return nil
	})
	t.Logf("%+v", deliveries)
	return deliveries
}

func TestInteropSpringRecognizesDuplicate(t *testing.T) {
	s := springSite(t)
	id := publishOrders(s, 1)[0]
	s.Do(0, "replay --from-table --in-place")

	got := readWithSpring(s, 2)
	first := got[0]
	replayed := got[1]
	if first.EventID != id || replayed.EventID != id {
		t.Errorf("got eventId %s and %s, want %s twice", first.EventID, replayed.EventID, id)
	}
	if first.Duplicate || !replayed.Duplicate {
		t.Errorf("got %+v, want only the second as a duplicate", got)
	}
	if first.ID == id || first.ID == replayed.ID {
		t.Errorf("got id %s and %s for the event %s, want a new one in each delivery", first.ID, replayed.ID, id)
	}
}

func TestInteropSpringReadsBinaryCloudEvents(t *testing.T) {
	s := springSite(t)
	world.ReplaceInFile(t, s.Path, "headers:", "format: cloudevents_structured\n        headers:")
	publishOrders(s, 1)
	world.ReplaceInFile(t, s.Path, "cloudevents_structured", "cloudevents_binary")
	publishOrders(s, 1)

	got := readWithSpring(s, 2)
	if got[0].Total != 0 || got[1].Total != 99 {
		t.Errorf("got %+v, want no total in structured mode, and 99 in binary mode", got)
	}
}
