package config

import (
	"maps"
	"regexp"
	"slices"

	"github.com/walferry/walferry/decode"
)

// maxSNSHeaders is how many of the ten attributes of a message are always free, beside the id, topic, key, time, headers and encoding.
const maxSNSHeaders = 4

const maxAttributeNameBytes = 256

var (
	legalAttributeName    = regexp.MustCompile(`^[\w-]+(\.[\w-]+)*$`)
	reservedAttributeName = regexp.MustCompile(`(?i)^(aws\.|amazon\.|walferry-)`)
)

// AttributeHeaders returns the configured headers that can be attributes with SQS and SNS: first those with the event's type, and then
// the others by name.
func AttributeHeaders(source *Routing) []string {
	var ofType, others []string
	for _, name := range slices.Sorted(maps.Keys(source.Headers)) {
		switch {
		case len(name) > maxAttributeNameBytes, !legalAttributeName.MatchString(name), reservedAttributeName.MatchString(name):
		case source.Headers[name] == source.Columns[decode.RoleType]:
			ofType = append(ofType, name)
		default:
			others = append(others, name)
		}
	}
	return slices.Concat(ofType, others)
}
