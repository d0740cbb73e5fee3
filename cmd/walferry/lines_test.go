package main

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// writes keeps the text of each Write.
type writes struct {
	texts []string
	err   error
}

func (w *writes) Write(p []byte) (int, error) {
	w.texts = append(w.texts, string(p))
	return len(p), w.err
}

func TestLinesAreJoinedAndDoNotWaitForLaterOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		long, longer := strings.Repeat("l", 40<<10), strings.Repeat("m", 70<<10)
		var got writes
		b := newLineBuffer(&got, func() { t.Error("a write has failed") })
		for _, burst := range [][]string{{"a", "b"}, {"c"}, {long, long, longer, "d"}} {
			for _, line := range burst {
				printRaw(b, line)
			}
			<-time.After(maxLineDelay)
			synctest.Wait()
		}
		if want := []string{"ab", "c", long, long, longer, "d"}; !slices.Equal(got.texts, want) {
			t.Errorf("got %.5q, want %.5q", got.texts, want)
		}
	})
}

func TestTheErrorOfADelayedLineIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		b := newLineBuffer(&writes{err: io.ErrClosedPipe}, cancel)
		printRaw(b, "a")
		<-time.After(2 * maxLineDelay)
		if ctx.Err() == nil {
			t.Error("the error is not reported before the next line")
		}
		_, ofWrite := b.Write([]byte("b"))
		if ofFlush := b.Flush(); !errors.Is(ofWrite, io.ErrClosedPipe) || !errors.Is(ofFlush, io.ErrClosedPipe) {
			t.Errorf("got %v and %v, want %v twice", ofWrite, ofFlush, io.ErrClosedPipe)
		}
	})
}
