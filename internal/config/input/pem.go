package input

import (
	"bytes"
	"errors"
)

// CheckPEM fails if a file of certificates or keys has a well-known format that
// walferry cannot read. Its error follows the name of a setting, and says where
// the conversion is described.
func CheckPEM(data []byte) error {
	format := otherFormat(data)
	if format == "" {
		return nil
	}
	return errors.New("names " + format + ", but walferry reads only unencrypted PEM files: " +
		"docs/guides/kafka.md#convert-a-keystore has the commands that convert it")
}

func otherFormat(data []byte) string {
	const jks, jceks = "\xfe\xed\xfe\xed", "\xce\xce\xce\xce"
	has := func(text string) bool { return bytes.Contains(data, []byte(text)) }
	switch {
	case bytes.HasPrefix(data, []byte(jks)), bytes.HasPrefix(data, []byte(jceks)):
		return "a Java keystore"
	case isPKCS12(data):
		return "a keystore in the format PKCS #12"
	case has("-----BEGIN ENCRYPTED PRIVATE KEY-----"), has("Proc-Type: 4,ENCRYPTED"):
		return "an encrypted key"
	}
	return ""
}

// isPKCS12 reports whether data is an ASN.1 sequence that begins with the
// version 3 (RFC 7292).
func isPKCS12(data []byte) bool {
	const sequence, longLength, version3 = 0x30, 0x80, "\x02\x01\x03"
	if len(data) < 2 || data[0] != sequence {
		return false
	}
	headerBytes := 2
	if data[1] >= longLength {
		headerBytes += int(data[1] - longLength)
	}
	return len(data) > headerBytes && bytes.HasPrefix(data[headerBytes:], []byte(version3))
}
