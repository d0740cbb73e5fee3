package oncall

import (
	"strings"
	"testing"
)

// A wrapper may give a default that its caller overrides.
func TestTheLastSinceCounts(t *testing.T) {
	onEach(t, func(d *desk) {
		d.setUp("")
		d.Run()
		id := d.write("order", "a", "1")
		d.awaitEvents(1)
		d.Start("tail", "--since", "1ms", "--since", "1h").AwaitOutput("key=a 1")

		d.Exec("DELETE FROM outbox")
		find := "find " + id + " --topic " + d.topic() + " --key a"
		d.Do(0, find+" --since 1ms --since 1h", "offset 0")
		tooLate := d.Start(strings.Fields(find + " --since 1h --since 1ms")...)
		tooLate.Wait()
		if strings.Contains(tooLate.Output(), "offset 0") {
			d.T.Errorf("the first --since has counted: %s", tooLate.Output())
		}
	}, onKafka)
}
