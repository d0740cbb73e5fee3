package rabbitmq

import (
	"testing"
	"testing/synctest"
	"time"
)

// passing returns how many of a window of messages may be sent now.
func passing(b *backoffs, topic address) (n int) {
	for range maxSent {
		if _, held := b.hold(topic); !held {
			n++
		}
	}
	return n
}

func TestBackoffs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b backoffs
		full := address{key: "full"}
		b.apply(full, "it is full", maxNackPause)
		if why, _ := b.hold(full); why != "it is full" || passing(&b, address{key: "other"}) != maxSent {
			t.Errorf("got the reason %q, or another topic is held", why)
		}
		attempts := 0
		for range 10 * time.Minute / time.Second {
			<-time.After(time.Second)
			for range passing(&b, full) {
				attempts++
				b.apply(full, "it is full", maxNackPause)
			}
		}
		if attempts < 20 || attempts > 30 {
			t.Errorf("got %d attempts in ten minutes, want about two a minute", attempts)
		}
		for confirmed := 1; confirmed < maxSent; confirmed *= 2 {
			for range confirmed {
				b.release(full)
			}
			if got := passing(&b, full); got != 2*confirmed {
				t.Fatalf("after %d confirms %d messages pass, want twice as many", confirmed, got)
			}
		}
	})
}
