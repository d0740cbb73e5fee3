package delivery

import (
	"bytes"
	"encoding/json"
)

// maxCanonicalBytes is the size up to which canonicalPayload parses a payload.
const maxCanonicalBytes = 2 << 20

// canonicalPayload returns what a row's payload keeps if its column changes between text, json and jsonb: of JSON, the
// value without its spacing, its escapes and the order of its members.
func canonicalPayload(payload []byte) []byte {
	if len(payload) > maxCanonicalBytes || !json.Valid(payload) {
		return payload
	}
	var value any
	d := json.NewDecoder(bytes.NewReader(payload))
	d.UseNumber()
	_ = d.Decode(&value)           // it is valid
	text, _ := json.Marshal(value) // and so can be encoded
	return text
}
