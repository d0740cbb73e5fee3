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
				err = errors.Join(err, j.row(id, 0, table.Rank{byte(i)}, place([]byte(name(i))), needs))
			}
			for _, r := range c.records {
				err = errors.Join(err, j.record(id, delivery.AnyTable, r.side, r.write))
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

func TestARecordThatNamesItsTableCountsOnlyThere(t *testing.T) {
	type record struct {
		table uint16
		side  byte
		write string
	}
	const unnamed, first, second = delivery.AnyTable, 1, 2
	for name, c := range map[string]struct {
		records []record
		want    string // the tables whose rows are missing; that of the first is older
	}{
		"the newer row has it":        {[]record{{second, original, "a"}}, "1"},
		"two writes of one table":     {[]record{{first, original, "a"}, {first, original, "b"}}, "2"},
		"a replay of each":            {[]record{{first, replayed, ""}, {second, replayed, ""}}, ""},
		"one from before the upgrade": {[]record{{unnamed, original, "a"}, {first, original, "b"}}, ""},
		"redelivered with the header": {[]record{{unnamed, original, "a"}, {first, original, "a"}}, "2"},
		"replayed with the header":    {[]record{{unnamed, original, "a"}, {first, replayed, ""}}, "2"},
	} {
		j := newJoin(spill.New(t.TempDir(), entryBytes, 1<<20))
		var err error
		for source := range 2 {
			err = errors.Join(err, j.row(delivery.Digest{}, source, table.Rank{byte(source)}, place{byte(source + 1)}, sending))
		}
		for _, r := range c.records {
			err = errors.Join(err, j.record(delivery.Digest{}, r.table, r.side, r.write))
		}

		var got string
		err = errors.Join(err, j.unpaired(func(at place, _ byte) error {
			got += fmt.Sprint(at[0])
			return nil
		}), j.Close())
		if err != nil || got != c.want {
			t.Errorf("%s: got the missing rows %q, %v, want %q", name, got, err, c.want)
		}
	}
}
