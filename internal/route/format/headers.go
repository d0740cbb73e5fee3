package format

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

// ContentType returns the step that gives a payload without a wrapping the header content-type, unless its row has set one.
func ContentType(mediaType string) route.Step {
	value := []byte(mediaType)
	return func(_ context.Context, m *route.Message, ev *decode.Event) error {
		if _, set := m.Header(headerContentType); !set && m.Value != nil && ev.Payload != nil {
			m.Add(headerContentType, value)
		}
		return nil
	}
}

// BindingHeaders returns the step that applies the rules for headers ce_NAME to those with the prefixes of another protocol binding, because
// its readers take them for attributes too. structured is as for [CloudEvents].
func BindingHeaders(structured bool, prefixes ...string) route.Step {
	return func(_ context.Context, m *route.Message, _ *decode.Event) (err error) {
		if structured && (m.Value != nil || m.Claimed) {
			return nil
		}
		m.Headers = slices.DeleteFunc(m.Headers, func(h route.Header) bool {
			for _, prefix := range prefixes {
				if len(h.Key) < len(prefix) || !strings.EqualFold(h.Key[:len(prefix)], prefix) {
					continue
				}
				attribute := route.Header{Key: attributePrefix + h.Key[len(prefix):], Value: h.Value}
				if isOwn(attribute.Key) || len(h.Value) == 0 {
					return true
				}
				if invalid, ok := errors.AsType[*route.PoisonError](checkHeader(attribute)); ok {
					err = route.Reject(invalid.Kind, "%s", strings.Replace(invalid.Reason, attributePrefix, prefix, 1))
				}
			}
			return false
		})
		return err
	}
}
