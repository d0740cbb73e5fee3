package spill

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestIndexFindsWhatWasAdded(t *testing.T) {
	const width, key = 20, 16
	random := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{0, 1, 2, blockRecords - 1, blockRecords, blockRecords + 1, 3*blockRecords + 7, tailBytes/width + 7} {
		x := NewIndex(t.TempDir(), width, key)
		var keys, records [][]byte
		others, want := map[string]bool{}, map[string][]byte{}
		for i := range n {
			record := make([]byte, width)
			for i := range record {
				record[i] = byte(random.Uint32())
			}
			keys = append(keys, record[:key])
			other := bytes.Clone(record[:key])
			other[key-1]++
			others[string(other)] = true
			same := 2
			if i == n/2 {
				same = 2*blockRecords + 1
			}
			for j := range same { // records with one key, in order
				record = append(bytes.Clone(record[:key]), 0, 0, byte(j>>8), byte(j))
				records = append(records, record)
				want[string(record[:key])] = append(want[string(record[:key])], record...)
			}
		}
		slices.SortFunc(records, bytes.Compare)
		for _, record := range records {
			if err := x.Add(record); err != nil {
				t.Fatal(err)
			}
			delete(others, string(record[:key]))
		}
		find := func(key []byte) (found []byte) {
			for record, err := range x.Find(key) {
				if err != nil {
					t.Fatal(err)
				}
				found = append(found, record...)
			}
			return found
		}
		for _, key := range keys {
			if got := find(key); !bytes.Equal(got, want[string(key)]) {
				t.Errorf("of %d: %x has %d bytes of records, want %d", n, key, len(got), len(want[string(key)]))
			}
		}
		for other := range others {
			if got := find([]byte(other)); got != nil {
				t.Errorf("of %d: %x is found", n, other)
			}
		}
		if err := x.Close(); err != nil {
			t.Error(err)
		}
	}
}

func TestIndexOfAFileThatWasCut(t *testing.T) {
	const width = tailBytes / blockRecords // each block is written
	x := NewIndex(t.TempDir(), width, 1)
	defer x.Close()
	for i := range 2 * blockRecords {
		if err := x.Add(bytes.Repeat([]byte{byte(i / 2)}, width)); err != nil {
			t.Fatal(err)
		}
	}
	found := false
	for _, err := range x.Find([]byte{1}) {
		found = err == nil
		break
	}
	if !found {
		t.Error("the first block is not found")
	}
	if err := x.file.Truncate(blockRecords * width); err != nil {
		t.Fatal(err)
	}
	var err error
	for _, err = range x.Find([]byte{200}) {
	}
	if !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("Find returns %v", err)
	}
}
