package config

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// Fingerprint returns a short hash of the settings with which c publishes the events of db. Only those of one version can be compared.
//
// It is shown without a login, and a weak password can be found from its hash. So no secret goes into it, and nothing that may contain one or differ
// from host to host: addresses, logins and paths.
func Fingerprint(c *Config, db Database) string {
	sum := sha256.Sum256(appendSettings(nil, reflect.ValueOf(withFirstDefaults(Alone(c, db)))))
	return hex.EncodeToString(sum[:4])
}

// localKey matches the keys that Fingerprint leaves out, with all below them.
var localKey = regexp.MustCompile(`^(brokers|arn|client_id|username|sasl|oauth|tls|server_name|aws_\w+|(\w+_)?(url|files?))$`)

func appendSettings(b []byte, v reflect.Value) []byte {
	switch v.Interface().(type) {
	case Secret, []Secret, Secrets, *Secrets:
		return b
	}
	b = append(b, '(')
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			b = appendSettings(b, v.Elem())
		}
	case reflect.Struct:
		for f, field := range v.Fields() {
			key, _, _ := strings.Cut(f.Tag.Get("yaml"), ",")
			isSetting := f.IsExported() && f.Tag.Get("json") != "-"
			isUnused := f.Tag.Get("fingerprint") == "omitzero" && field.IsZero() // a stored halt.Stop has the hash, which a new key must not change
			if isSetting && !isUnused && !localKey.MatchString(key) {
				b = appendSettings(b, field)
			}
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			b = appendSettings(b, v.Index(i))
		}
	case reflect.Map:
		var entries []string
		for key, value := range v.Seq2() {
			entries = append(entries, string(appendSettings(appendSettings(nil, key), value)))
		}
		slices.Sort(entries)
		b = fmt.Append(b, entries)
	default:
		b = fmt.Appendf(b, "%#v", v.Interface())
	}
	return append(b, ')')
}
