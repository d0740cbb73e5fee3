package test

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/examples/shop/internal/shoptest"
	"github.com/walferry/walferry/examples/shop/service"
)

// handWritten is a commit whose shop has a coordinator and a barrier of its own. This file must compile there too.
const handWritten = "b41dd46f"

// BenchmarkSaga compares the orchestration with that of handWritten. It needs the Git history.
//
// Messages go from the outboxes straight to the handlers, and commits do not wait for the disk. A broker and a disk would add the same time
// to both, and so hide a difference.
func BenchmarkSaga(b *testing.B) {
	dir := b.TempDir()
	build := exec.CommandContext(b.Context(), "sh", "-ec", `git -C ../../.. archive "$1" | tar -x -C "$2"
		cp speed_test.go "$2/examples/shop/test"
		go test -C "$2/examples/shop/test" -c -o "$2/old.test"`, "sh", handWritten, dir)
	output, err := build.CombinedOutput()
	if err != nil {
		b.Fatalf("build the shop of %s: %v\n%s", handWritten, err, output)
	}
	const rounds = 15
	var ratios []float64
	for range rounds {
		old, present := purchaseRate(b, filepath.Join(dir, "old.test")), purchaseRate(b, os.Args[0])
		ratios = append(ratios, present/old)
	}
	slices.Sort(ratios)
	b.Logf("the package saga and a hand-written orchestration: %.2f × (%.2f to %.2f)", ratios[rounds/2], ratios[0], ratios[rounds-1])
	b.ReportMetric(0, "ns/op") // says nothing here
	b.ReportMetric(ratios[rounds/2], "rate-ratio")
}

func purchaseRate(b *testing.B, binary string) (rate float64) {
	output, err := exec.CommandContext(b.Context(), binary, "-test.run=^TestPurchaseRate$", "-test.v", "-purchases=1500").CombinedOutput()
	if err == nil {
		_, figure, _ := strings.Cut(string(output), "orders a second:")
		_, err = fmt.Sscan(figure, &rate)
	}
	if err != nil {
		b.Fatalf("%s: %v\n%s", binary, err, output)
	}
	return rate
}

var purchases = flag.Int("purchases", 20, "orders in TestPurchaseRate")

// TestPurchaseRate is one round of BenchmarkSaga.
func TestPurchaseRate(t *testing.T) {
	orders := *purchases
	s := newShop(t, "orchestration")
	s.Exec(service.Inventory, `UPDATE items SET supplied = 1e6, on_hand = 1e6`)
	s.Exec(service.Order, `UPDATE users SET credit_cents = 1e6`)
	s.Exec(service.Payment, `UPDATE accounts SET balance = 1e6`)
	began := time.Now()
	for n := 1; n <= orders; n++ {
		s.Place(shoptest.Order(fmt.Sprint(n)))
		if n%100 == 0 || n == orders {
			s.Settle()
		}
	}
	t.Log("orders a second:", float64(orders)/time.Since(began).Seconds())
	s.WantEnd(orders)
}
