package recovery

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/table"
)

func TestJoin(t *testing.T) {
	type record struct {
		side  byte
		write string
	}
	cases := []struct {
		records []record
		rows    []byte // what each needs
		want    []int
	}{
		{nil, []byte{sending}, []int{0}},
		{nil, []byte{nothing}, nil},
		{[]record{{original, "a"}}, nil, nil},
		{[]record{{original, "a"}}, []byte{sending}, nil},
		{[]record{{replayed, ""}}, []byte{sending}, nil},
		{[]record{{original, "a"}, {original, "b"}}, []byte{sending}, nil},
		{[]record{{original, "a"}, {original, "b"}}, []byte{sending, sending}, nil},
		{[]record{{original, "a"}, {original, "a"}, {replayed, ""}}, []byte{nothing, sending, sending}, []int{1, 2}},
	}
	for _, memory := range []int{1 << 20, 1} {
		j := newJoin(spill.New(t.TempDir(), entryBytes, memory))
		var got, want []string
		var err error
		for n := range 5000 {
			c, id := cases[n%len(cases)], delivery.Digest{byte(n), byte(n >> 8)}
			name := func(row int) string { return fmt.Sprintf("%8d/%d", n, row) }
			for i, needs := range c.rows {
				err = errors.Join(err, j.row(id, table.Rank{byte(i)}, place([]byte(name(i))), needs))
			}
			for _, r := range c.records {
				err = errors.Join(err, j.record(id, r.side, r.write))
			}
			for _, row := range c.want {
				want = append(want, name(row))
			}
		}
		err = errors.Join(err, j.unpaired(func(at place, _ byte) error {
			got = append(got, string(at[:]))
			return nil
		}), j.Close())
		slices.Sort(got)
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("with %d bytes: %d rows are missing, %v, want %d", memory, len(got), err, len(want))
		}
	}
}
