package recovery

import (
	"math/rand/v2"
	"testing"

	"github.com/walferry/walferry/internal/table"
)

func TestAPlaceSetHasExactlyItsRows(t *testing.T) {
	for _, pages := range []uint64{10, 2000} { // the larger set is on disk
		var rows []table.Row
		for page := range pages {
			for n := range uint64(3 * 40) {
				// The partitions have the same pages, which are spread over the range of a ctid.
				rows = append(rows, table.Row{TableOID: 1<<31 + uint32(n%3), Tuple: page*(1<<32/pages)<<16 | (n/3)*29})
			}
		}
		random := rand.New(rand.NewPCG(1, pages))
		members := random.Perm(len(rows))[:len(rows)/2]
		want := make([]bool, len(rows))
		set := newPlaceSet()
		for _, i := range members {
			want[i] = true
			if err := set.add(placeOf(&rows[i])); err != nil {
				t.Fatal(err)
			}
		}
		check := func(i int) {
			if got, err := set.has(&rows[i]); got != want[i] || err != nil {
				t.Fatalf("row %d of %d: got %t, %v, want %t", i, len(rows), got, err, want[i])
			}
		}
		for i := range rows {
			check(i)
		}
		for _, i := range random.Perm(len(rows))[:1000] {
			check(i)
		}
		set.close()
	}
}
