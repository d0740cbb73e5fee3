package consume

import (
	"context"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	sizeLimit = "max.message.bytes"
	// largestLetter is the client's own limit for a forwarded record.
	largestLetter = 64 << 20
	// headerRoom is more than the headers that a dead letter adds to its record.
	headerRoom = 4 << 10
)

// sizeLimits are values of max.message.bytes. Each is 0 if the consumer may not read it.
type sizeLimits struct {
	read      int // the highest of the topics that the consumer reads
	inherited int // of the dead letters; also 0 if their topic has a limit of its own
}

func (t *letterTopic) readSizeLimits(ctx context.Context) (limits sizeLimits) {
	request := kmsg.NewPtrDescribeConfigsRequest()
	for _, topic := range append(t.client.GetConsumeTopics(), t.name) {
		request.Resources = append(request.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: []string{sizeLimit},
		})
	}
	response, err := ask[*kmsg.DescribeConfigsResponse](ctx, t.client, request)
	if err != nil {
		return limits
	}

	for _, resource := range response.Resources {
		for _, c := range resource.Configs {
			if c.Name != sizeLimit || c.Value == nil {
				continue
			}
			size, _ := strconv.Atoi(*c.Value)
			switch {
			case resource.ResourceName != t.name:
				limits.read = max(limits.read, size)
			case c.Source > kmsg.ConfigSourceDynamicTopicConfig:
				limits.inherited = size
			}
		}
	}
	return limits
}

// choices returns the limits to try for the dead letters, highest first, because managed clusters refuse high ones.
func (l sizeLimits) choices() (all []setting) {
	for _, size := range []int{largestLetter, l.read + headerRoom, l.read} {
		if size == largestLetter || l.read > 0 {
			all = append(all, setting{sizeLimit, strconv.Itoa(size)})
		}
	}
	return all
}

// createWithRoom is createWith, with the highest limit for records that the brokers accept.
func (t *letterTopic) createWithRoom(ctx context.Context, replicas int16, settings []setting, limits sizeLimits) error {
	for _, limit := range limits.choices() {
		if err := t.createWith(ctx, replicas, append(slices.Clip(settings), limit)); !refusesSetting(err) {
			return err
		}
	}
	return t.createWith(ctx, replicas, settings)
}

// makeRoom raises a limit that the topic only inherits, if the consumer reads larger records. A failure
// holds back no record: its dead letter then lacks the value, and the log says so.
func (t *letterTopic) makeRoom(ctx context.Context) {
	limits := t.readSizeLimits(ctx)
	if limits.inherited == 0 || limits.read <= limits.inherited {
		return
	}

	for _, limit := range limits.choices() {
		if !refusesSetting(t.set(ctx, []setting{limit})) {
			return
		}
	}
}
