package sink

import "github.com/walferry/walferry/route"

// BatchOverhead is the room that a Kafka batch needs around a record.
//
// Deprecated: Use BatchOverhead of package sink/kafka.
const BatchOverhead = 1 << 10

// Refused names the event of an error.
//
// Deprecated: Use [route.EventRef].
type Refused = route.EventRef

// PoisonError reports an event that can never be published.
//
// Deprecated: Use [route.PoisonError].
type PoisonError = route.PoisonError

// IllegalTopic says why Kafka does not allow a name, or returns "".
//
// Deprecated: Use [route.IllegalTopic].
func IllegalTopic(name string) string { return route.IllegalTopic(name) }
