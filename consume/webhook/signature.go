package webhook

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// tolerance is how far the time of a request may be off, as with the reference libraries of Standard Webhooks.
const tolerance = 5 * time.Minute

var errSecret = errors.New("webhook: Config.Secret must be whsec_ and 24 to 64 bytes in base64")

func parseSecrets(text string) (keys [][]byte, err error) {
	for secret := range strings.FieldsSeq(strings.TrimPrefix(text, "\ufeff")) {
		key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(strings.TrimPrefix(secret, "whsec_"), "="))
		if err != nil || len(key) < 24 || len(key) > 64 {
			return nil, errSecret
		}
		keys = append(keys, key)
	}
	if keys == nil {
		return nil, errSecret
	}
	return keys, nil
}

// verify reports whether a request is recent, and signed with one of the keys.
func verify(keys [][]byte, header http.Header, body []byte, now time.Time) bool {
	id, timestamp := header.Get("Webhook-Id"), header.Get("Webhook-Timestamp")
	seconds, err := strconv.ParseInt(timestamp, 10, 48)
	if err != nil || now.Sub(time.Unix(seconds, 0)).Abs() > tolerance || id == "" || strings.Contains(id, ".") { // a dot separates the signed parts
		return false
	}
	for _, key := range keys {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(id + "." + timestamp + "."))
		mac.Write(body)
		want := base64.StdEncoding.AppendEncode([]byte("v1,"), mac.Sum(nil))
		for got := range strings.FieldsSeq(header.Get("Webhook-Signature")) {
			if hmac.Equal([]byte(got), want) {
				return true
			}
		}
	}
	return false
}
