package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var errNoAnswer = errors.New("no answer from Kafka within 4 s")

// ask sends a request. It returns in time even if the client does not, whose handshakes ignore the context of a request.
func ask[Response kmsg.Response](ctx context.Context, client *kgo.Client, request kmsg.Request) (none Response, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, 4*time.Second, errNoAnswer)
	defer cancel()
	var response kmsg.Response
	done := make(chan error, 1)
	go func() {
		var err error
		response, err = client.Request(ctx, request)
		done <- err
	}()
	select {
	case <-ctx.Done():
		return none, context.Cause(ctx)
	case err := <-done:
		if err != nil {
			return none, cmp.Or(context.Cause(ctx), err)
		}
		return response.(Response), nil
	}
}

// describe returns the metadata of topics. It creates none, and does not use the client's cache.
func describe(ctx context.Context, client *kgo.Client, topics ...string) (map[string]kmsg.MetadataResponseTopic, error) {
	response, err := ask[*kmsg.MetadataResponse](ctx, client, metadataRequest(topics))
	if err != nil {
		return nil, err
	}
	found := map[string]kmsg.MetadataResponseTopic{}
	for _, topic := range response.Topics {
		if topic.Topic != nil {
			found[*topic.Topic] = topic
		}
	}
	return found, nil
}

func metadataRequest(topics []string) *kmsg.MetadataRequest {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{} // nil would be all
	for _, topic := range topics {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &topic})
	}
	return request
}

// Times that have a special meaning for listOffsets.
const (
	atEnd    = -1
	atOldest = -2
	atLatest = -3 // the record with the highest timestamp
)

type listed = map[place]kmsg.ListOffsetsResponseTopicPartition

// listOffsets returns the first offset of each partition at or after a time in milliseconds. With an error, it returns those that it has.
func listOffsets(ctx context.Context, client *kgo.Client, milli int64, all ...place) (listed, error) {
	if len(all) == 0 {
		return nil, nil
	}
	request := kmsg.NewPtrListOffsetsRequest()
	request.IsolationLevel, _ = client.OptValue(kgo.FetchIsolationLevel).(int8)
	topics := map[string][]kmsg.ListOffsetsRequestTopicPartition{}
	for _, at := range all {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = at.partition, milli
		topics[at.topic] = append(topics[at.topic], p)
	}
	for topic, partitions := range topics {
		request.Topics = append(request.Topics, kmsg.ListOffsetsRequestTopic{Topic: topic, Partitions: partitions})
	}
	response, err := ask[*kmsg.ListOffsetsResponse](ctx, client, request)
	if err != nil {
		return nil, err
	}
	found := listed{}
	for _, topic := range response.Topics {
		for _, p := range topic.Partitions {
			if p.ErrorCode != 0 {
				err = fmt.Errorf("topic %s, partition %d: %w", topic.Topic, p.Partition, kerr.ErrorForCode(p.ErrorCode))
				continue
			}
			found[place{topic.Topic, p.Partition}] = p
		}
	}
	if err == nil && len(found) < len(all) {
		err = fmt.Errorf("got the offsets of %d partitions, want %d", len(found), len(all))
	}
	return found, err
}

// fetchCommits returns all partitions of a topic, and the offsets that the group has committed for them.
func fetchCommits(ctx context.Context, client *kgo.Client, topic string) (all []place, commits map[place]int64, err error) {
	described, err := describe(ctx, client, topic)
	if err = cmp.Or(err, kerr.ErrorForCode(described[topic].ErrorCode)); err != nil {
		return nil, nil, err
	}
	for _, p := range described[topic].Partitions {
		all = append(all, place{topic, p.Partition})
	}
	request := kmsg.NewPtrOffsetFetchRequest()
	request.Group, _ = client.OptValue(kgo.ConsumerGroup).(string)
	response, err := ask[*kmsg.OffsetFetchResponse](ctx, client, request)
	if err != nil {
		return nil, nil, err
	}
	commits, err = map[place]int64{}, kerr.ErrorForCode(response.ErrorCode)
	for _, t := range response.Topics {
		for _, p := range t.Partitions {
			if t.Topic != topic {
				break
			}
			err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
			if p.Offset >= 0 {
				commits[place{topic, p.Partition}] = p.Offset
			}
		}
	}
	return all, commits, err
}
