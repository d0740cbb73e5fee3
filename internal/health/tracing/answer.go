package tracing

import (
	"encoding/json"
	"errors"
	"mime"

	"google.golang.org/protobuf/encoding/protowire"
)

var (
	errNotOTLP = errors.New("the answer is not OTLP's")
	// errRejected leaves out the collector's reason, which may quote a span.
	errRejected = errors.New("it has rejected spans of a request that it has accepted; its log may say why")
)

// rejectedSpans reads partial_success.rejected_spans from the body of a successful answer, which is an
// ExportTraceServiceResponse.
func rejectedSpans(contentType string, body []byte) (uint64, error) {
	switch media, _, _ := mime.ParseMediaType(contentType); {
	case len(body) == 0:
		return 0, nil
	case media == "text/html":
		return 0, errNotOTLP
	case media == "application/json": // some servers answer so, whatever they were sent
		var answer struct {
			PartialSuccess struct{ RejectedSpans json.Number }
		}
		if json.Unmarshal(body, &answer) != nil {
			return 0, errNotOTLP
		}
		n, _ := answer.PartialSuccess.RejectedSpans.Int64() // 0 if it is absent
		return uint64(max(n, 0)), nil
	}
	field, err := fieldOne(body, protowire.BytesType)
	if err != nil {
		return 0, err
	}
	partial, _ := protowire.ConsumeBytes(field) // nil if it is absent
	field, err = fieldOne(partial, protowire.VarintType)
	n, _ := protowire.ConsumeVarint(field)
	return n, err
}

// fieldOne returns the encoded value of the field with the number 1, or nil.
func fieldOne(message []byte, want protowire.Type) (value []byte, err error) {
	for len(message) > 0 {
		number, kind, size := protowire.ConsumeField(message)
		if size < 0 || (number == 1 && kind != want) {
			return nil, errNotOTLP
		}
		if number == 1 {
			_, _, tag := protowire.ConsumeTag(message)
			value = message[tag:size]
		}
		message = message[size:]
	}
	return value, nil
}
