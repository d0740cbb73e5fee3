package spill_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/lib/spill"
)

func TestValuesAreSortedStably(t *testing.T) {
	for _, memory := range []int{0, 4 << 10, 4 << 20} {
		values := spill.NewValues(t.TempDir(), 1, memory)
		defer values.Close()
		var byKey [7][]string
		for i := range 3000 {
			key, value := i*i%len(byKey), strings.Repeat(strconv.Itoa(i), i%20)
			byKey[key] = append(byKey[key], value)
			if err := values.Add([]byte{byte(key)}, []byte(value)); err != nil {
				t.Fatal(err)
			}
		}
		var got []string
		for value, err := range values.Sorted() {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, string(value))
		}
		if want := slices.Concat(byKey[:]...); !slices.Equal(got, want) {
			t.Errorf("with %d bytes: got %d values, want %d in the order of their keys", memory, len(got), len(want))
		}
	}
}

func TestValuesNeedADirectoryOnlyAboveTheirMemory(t *testing.T) {
	values := spill.NewValues(filepath.Join(t.TempDir(), "missing"), 1, 1000)
	defer values.Close()
	if err := values.Add([]byte{1}, make([]byte, 100)); err != nil {
		t.Error(err)
	}
	if err := values.Add([]byte{1}, make([]byte, 1000)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v, want an error for the missing directory", err)
	}
}
