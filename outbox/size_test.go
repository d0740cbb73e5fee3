package outbox

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
)

// mayOutgrow misses no comma, colon or exponent that a decoder of JSON finds.
func FuzzMayOutgrow(f *testing.F) {
	for _, seed := range []string{
		`""`, `{"a,b":[1,true,false]}`, `["\\",1e5]`, `["\"",":\\\"1e5,"]`, `-1.5E+3`, "{\"e\":0e-1\n}", `{"\\\\":"\u0022,"}`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, payload string) {
		if !json.Valid([]byte(payload)) {
			return
		}
		size, exponent := len(payload), false
		decoder := json.NewDecoder(strings.NewReader(payload))
		decoder.UseNumber()
		for end := int64(0); ; end = decoder.InputOffset() {
			token, err := decoder.Token()
			if err != nil {
				break
			}
			if before := strings.TrimSpace(payload[end:]); before[0] == ',' || before[0] == ':' {
				size++
			}
			number, _ := token.(json.Number)
			exponent = exponent || strings.ContainsAny(string(number), "eE")
		}
		if !outgrows(payload, size-1) || exponent && !outgrows(payload, math.MaxInt) {
			t.Errorf("%s would not be measured", payload)
		}
	})
}

func outgrows(payload string, limit int) bool {
	w := &Writer{cfg: Config{MaxRecord: limit}}
	return w.mayOutgrow([]any{rolePayload: []byte(payload)})
}

// Measuring costs Postgres a second conversion to jsonb, so ordinary payloads do without it.
func TestOrdinaryPayloadsAreNotMeasured(t *testing.T) {
	for _, payload := range []string{
		`{"id": "0199c2b0-7c2e-7e00-8000-0000000001e5", "paid": true, "gift": false, "total": 99.5}`,
		`{"text": "the 2 items were sent, see E 5", "hash": "3E4F"}`,
	} {
		if outgrows(payload, 200) {
			t.Errorf("%s would be measured", payload)
		}
	}
}
