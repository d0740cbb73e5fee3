package spill

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"
)

func TestTableFindsInMemoryAndOnDisk(t *testing.T) {
	for _, keys := range []uint32{0, 100, tableMemory / 20} {
		table := NewTable(5, 4)
		key := func(n uint32) []byte { return binary.LittleEndian.AppendUint32(nil, n) }
		for n := range keys {
			if err := errors.Join(table.Add(key(2*n), []byte{9}), table.Add(key(2*n), []byte{byte(n % 9)})); err != nil {
				t.Fatal(err)
			}
		}
		for n := uint32(0); n <= 2*keys; n += 1 + 2*(n/100) {
			var got, want []byte
			if n%2 == 0 && n < 2*keys {
				want = []byte{byte(n / 2 % 9), 9}
			}
			for record, err := range table.Find(key(n)) {
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, record[4])
			}
			if first, err := table.First(key(n)); err != nil || !bytes.Equal(got, want) || !bytes.Equal(first, want[:len(want)/2]) {
				t.Fatalf("key %d of %d: %v, first %v, %v, want %v", n, keys, got, first, err, want)
			}
		}
		if onDisk := table.onDisk != nil; onDisk != (keys > 100) || table.Empty() != (keys == 0) {
			t.Errorf("%d keys: on disk %t, empty %t", keys, onDisk, table.Empty())
		}
		table.Close()
	}
}

func TestALargeTableReadsLittle(t *testing.T) {
	const records = 200_000
	table := NewTable(8, 8)
	defer table.Close()
	key := func(n uint64) []byte { return binary.LittleEndian.AppendUint64(nil, n) }
	for n := range uint64(records) {
		if err := table.Add(key(n)); err != nil {
			t.Fatal(err)
		}
	}
	reads := 0
	for n := range uint64(2 * records) {
		value, err := table.First(key(n))
		if found := value != nil; found != (n < records) || err != nil {
			t.Fatalf("key %d: found %t, %v", n, found, err)
		}
		if n >= records && table.onDisk.loaded >= 0 {
			reads++
		}
		table.onDisk.loaded = -1
	}
	if reads > records/50 {
		t.Errorf("got %d reads for %d missing keys, want at most 2 %%", reads, records)
	}
	if got := table.onDisk.perBlock; got != leastBlockRecords {
		t.Errorf("got blocks of %d records, want %d", got, leastBlockRecords)
	}
}
