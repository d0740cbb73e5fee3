package wait

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestATickerIsIdleUntilThereIsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		zero := time.Now() // a whole second
		For(t.Context(), 30*time.Millisecond)
		var ticker Ticker
		time.AfterFunc(time.Until(zero.Add(1760*time.Millisecond)), ticker.Wake)
		var got []int64
		for time.Since(zero) < 2*time.Second {
			if at := (<-ticker.Next()).Sub(zero); at > time.Second {
				got = append(got, at.Milliseconds())
			}
		}
		if want := []int64{1030, 1130, 1250, 1500, 1750, 1830, 1930, 2030}; !slices.Equal(got, want) {
			t.Errorf("got ticks at %v ms, want %v", got, want)
		}
	})
}
