package event

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// inboxKey calls read only for a serial ID. Inboxes store the result, so its form must never change.
func inboxKey(rawID string, read func() Event) string {
	id := string(scalar([]byte(rawID), true))
	if id == "" {
		return ""
	}
	if !isWholeNumber(id) {
		return rawID
	}
	e := read()
	if e.ClaimCheck != nil {
		e.Data = []byte(e.ClaimCheck.Schema + "." + e.ClaimCheck.Table)
	}
	hash := sha256.New()
	hash.Write(fmt.Appendf(nil, "%s\x00%s\x00", e.Key, e.Type))
	hash.Write(e.Data)
	// 64 bits are enough, because only events with the same ID are compared.
	return fmt.Sprintf("%s#h%x", rawID, hash.Sum(nil)[:8])
}

func isWholeNumber(id string) bool {
	digits := strings.TrimPrefix(id, "-")
	return digits != "" && strings.TrimLeft(digits, "0123456789") == ""
}
