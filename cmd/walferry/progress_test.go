package main

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestProgressInATerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var terminal bytes.Buffer
		p := startProgress("shop", &liveLine{terminal: &terminal}, nil)
		must := func(want string) {
			t.Helper()
			synctest.Wait()
			if got := terminal.String(); got != want {
				t.Errorf("the terminal got %q, want %q", got, want)
			}
			terminal.Reset()
		}
		const erase, begin, end = "\r\x1b[K", "\x1b[?7l", "\x1b[?7h"
		sleep(time.Second)
		must("") // nothing has begun
		p.show("rows read", 0, 0)
		sleep(showInTerminal)
		must(begin + "shop: 0 rows read in 0s" + end)
		p.show("rows read", 2500, 10000)
		sleep(2*time.Second - showInTerminal)
		synctest.Wait()
		terminal.Reset()
		fmt.Fprintln(p.line.above(&terminal), "created topic a")
		must(erase + "created topic a\n" + begin + "shop: 2,500 rows read in 2s, 1,250/s, 25%, 6s left" + end)
		p.showPart("events replayed", 7, 0.5) // the rest of a replay that was interrupted, inside a large transaction
		sleep(showInTerminal)
		must(erase + begin + "shop: 7 events replayed in 0s" + end)
		p.show("counting the rows", -1, 0)
		sleep(showInTerminal)
		must(erase + begin + "shop: counting the rows, for 0s" + end)
		p.end()
		must(erase)
		fmt.Fprintln(p.line.above(&terminal), "done")
		must("done\n")
	})
}

func TestProgressWithoutATerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		p := startProgress("shop", &liveLine{}, &out)
		p.show("rows read", 0, 1200)
		p.show("rows read", 600, 1200)
		sleep(time.Minute + time.Second)
		p.end()
		if got, want := out.String(), "shop: 600 rows read in 30s, 20/s, 50%, 30s left\nshop: 600 rows read in 1m0s, 10/s, 50%, 1m0s left\n"; got != want {
			t.Errorf("it wrote %q, want %q", got, want)
		}
	})
}
