package delivery

import (
	"testing"

	"github.com/walferry/walferry/internal/table"
)

func TestTheLetterOfARewrittenRowMayParkLowerTransactionIDs(t *testing.T) {
	ofRow, ofWAL, missing := keyInAll([]byte("a")), keyInAll([]byte("b")), Since{xid: 800}
	keys := ParkedKeys{ofRow: {xid: 900}, ofWAL: {xid: 900, commit: 1}}
	keys.DoubtRows([]table.Query{{OrderColumn: "seq"}})
	if !keys.Has(ofRow, missing) || keys.Has(ofWAL, missing) {
		t.Errorf("got %v, want only the key whose letter is from a row to be parked for all events", keys)
	}
}
