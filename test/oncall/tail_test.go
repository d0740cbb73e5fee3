package oncall

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/ops/tail"
)

func TestTailShowsNewEvents(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		d.Run()
		d.write("order", "a", "0")
		d.awaitEvents(1)
		all, some := d.Start("tail"), d.Start("tail", "--json", "--topic", d.Name+".o*", "--key", "a", "--count", "2")
		all.AwaitOutput("following")
		some.AwaitOutput("following")
		first := d.write("order", "a", "1")
		d.write("order", "\x1b[2J", "[\n\"\u202e\"]")
		d.write("invoice", "a", "3") // its topic is new
		all.AwaitOutput(".invoice")
		d.write("order", "a", "4")

		some.Exit(0)
		var got []string
		for line := range strings.Lines(some.Stdout()) {
			var e tail.Event
			d.Check(json.Unmarshal([]byte(line), &e))
			got = append(got, *e.Value)
		}
		if strings.Join(got, " ") != "1 4" || !strings.Contains(some.Stdout(), first) {
			d.T.Errorf("got %s, want the events 1 and 4", some.Stdout())
		}
		all.AwaitOutput("key=a 4")
		all.AwaitOutput(`key=\x1b[2J [\n"\u202e"]`)
		if all.Stop(); strings.Count(all.Stdout(), "\n") != 4 {
			d.T.Errorf("got %s, want four lines", all.Stdout())
		}
		d.awaitEvents(4)
		d.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE database = $1 AND temporary", d.Name)
		if d.name == "file" {
			d.Do(1, "tail --since 1h", "cannot be read back")
		} else {
			d.Do(0, "tail --since 1h --key a --count 1 --topic "+d.topic(), "key=a 0")
		}
	}, onKafka, inFile, polled)
}
