package audit

import (
	"testing"
	"time"
)

func TestAPacedScanEndsBesideWriters(t *testing.T) {
	const old, writtenPerSecond = 1_000_000, 5000
	for name, server := range map[string]struct{ perStep, perRow time.Duration }{
		"fast":       {time.Millisecond, 2 * time.Microsecond},
		"far away":   {150 * time.Millisecond, 2 * time.Microsecond},
		"overloaded": {time.Millisecond, 100 * time.Microsecond},
	} {
		t.Run(name, func(t *testing.T) {
			var now time.Duration
			p := pace{rows: leastStep}
			for read := 0; read+p.rows < old+int(now.Seconds()*writtenPerSecond); {
				read += p.rows
				took := server.perStep + time.Duration(p.rows)*server.perRow
				pause := p.after(took, read > old)
				if read <= old && (took > server.perStep+2*stepTime || pause < took) {
					t.Fatalf("a step among the old rows takes %s, and the pause after it %s", took, pause)
				}
				if now += took + pause; now > 30*old*server.perRow {
					t.Fatalf("after %s, the scan has read %d rows and has not ended", now, read)
				}
			}
		})
	}
}
