package kafkaclient

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// SavedEnds is the stored form of what a topic has acknowledged.
type SavedEnds struct {
	ID   string  `json:"id,omitempty"`
	Next []int64 `json:"next"` // by partition: the offset after the last acknowledged event, 0 if there was none
	Last string  `json:"last"` // the event.Position of the last acknowledged event
	// Former are the IDs of earlier topics with this name that were deleted with acknowledged events.
	Former []string `json:"former,omitempty"`
}

// HasEvents reports whether the topic with e.ID has acknowledged an event.
func (e *SavedEnds) HasEvents() bool {
	return slices.ContainsFunc(e.Next, func(next int64) bool { return next > 0 })
}

// IDText returns a topic's ID as text, or "" if it has none, as with brokers before Kafka 2.8.
func IDText(id kadm.TopicID) string {
	if id == (kadm.TopicID{}) {
		return ""
	}
	return id.String()
}

// NoTopic is what TopicIDs returns for a topic that does not exist.
const NoTopic = "none"

// TopicIDs returns the IDText of each topic, or NoTopic. It leaves out topics that the client may not describe. It bypasses the client's metadata cache.
func TopicIDs(ctx context.Context, client *kgo.Client, names []string) (map[string]string, error) {
	ids := map[string]string{}
	if len(names) == 0 { // given no names, the brokers would list all topics
		return ids, nil
	}
	request := kmsg.NewPtrMetadataRequest()
	request.AllowAutoTopicCreation = false
	for _, name := range names {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("look up topics: %w", err)
	}
	for _, t := range response.Topics {
		switch err := kerr.ErrorForCode(t.ErrorCode); {
		case t.Topic == nil, errors.Is(err, kerr.TopicAuthorizationFailed):
		case errors.Is(err, kerr.UnknownTopicOrPartition):
			ids[*t.Topic] = NoTopic
		case err == nil:
			ids[*t.Topic] = IDText(t.TopicID)
		default:
			return nil, fmt.Errorf("look up topic %q: %w", *t.Topic, err)
		}
	}
	return ids, nil
}
