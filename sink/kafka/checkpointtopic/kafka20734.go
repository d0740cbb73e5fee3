package checkpointtopic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// This file works around KAFKA-20734, as seen with Kafka 4.3.1. Delete it, with Config.IsEvents and Store.unfinished, when no supported
// version of Kafka has the bug any more.
//
// If a partition has no leader when a transaction ends, the brokers may report success and never write the marker there. Then the transaction hangs
// in that partition. The next marker of the same producer ends it, even with the opposite outcome: aborted events become visible, or committed ones
// never do. So a new writer first writes the missing marker of the last transaction.

// NoLeaderError reports a partition without a leader, which therefore cannot be checked for a hanging transaction.
type NoLeaderError struct {
	Topic     string
	Partition int32
	Down      []int32 // IDs of the brokers that hold the partition's offline replicas
}

func (e *NoLeaderError) Error() string {
	text := fmt.Sprintf("partition %d of topic %q has no leader, and exactly_once cannot start without one", e.Partition, e.Topic)
	if len(e.Down) > 0 {
		text += ": start broker " + strings.Trim(fmt.Sprint(e.Down), "[]")
	}
	return text
}

// errHangingAborted means that opening the Store aborted a hanging transaction and must be retried. The retry finds nothing hanging.
var errHangingAborted = fmt.Errorf("a transaction that hung was aborted: %w", kerr.TransactionAbortable)

// endHanging ends the transactional ID's last transaction in partitions that never got its marker. If that transaction was committed, endHanging only
// notes the partitions, and the store's first commit writes the marker.
func (s *Store) endHanging(ctx context.Context) error {
	features, err := kafkaclient.ReadFeatures(ctx, s.Client)
	s.TransactionVersion = features.TransactionVersion
	if err != nil || !features.DescribesTransactions {
		return err
	}
	last, err := s.lastTransaction(ctx)
	if err != nil || last == nil {
		return err
	}
	// Calling ProducerID fences the old producer and makes the brokers forget how its last transaction ended. They do not list that transaction's
	// partitions, so first check that every partition has a leader. In a leaderless one, the next marker could abort committed events. A missing READ
	// permission hides who owns the open transactions. That does not matter yet, because fencing ends ours.
	if _, err := s.hanging(ctx, last.ProducerID); err != nil && !errors.Is(err, kerr.TopicAuthorizationFailed) {
		return err
	}
	id, _, err := s.Client.ProducerID(ctx)
	if err != nil {
		return s.writeError(ctx, err)
	}
	hanging, err := s.hanging(ctx, last.ProducerID)
	if err != nil || len(hanging) == 0 {
		return err
	}
	// last.State is a name from Kafka's TransactionState. A marker can end only a transaction with the same producer ID.
	committed, aborted := strings.HasSuffix(last.State, "Commit"), strings.HasSuffix(last.State, "Abort")
	if !committed && !aborted || id != last.ProducerID {
		return hint.Errorf("find out, by the ids in the partitions, whether its events were published or not; then end it with `kafka-transactions.sh --bootstrap-server <broker> abort --topic <topic> --partition <partition> --start-offset <of find-hanging>`, restart walferry, and `walferry repair` publishes the rows that are missing",
			"a transaction of %q hangs in %s: the brokers have never written its markers there, and do not know any more whether it was committed", s.cfg.TransactionalID, partitions(hanging))
	}
	s.unfinished = hanging
	if committed {
		s.Hung = partitions(hanging)
		return nil
	}
	err = s.produce(ctx, map[string][]byte{s.cfg.Key + sessionKey: opened()})
	if err == nil {
		err = s.Client.EndTransaction(ctx, kgo.TryAbort)
	}
	return cmp.Or(s.writeError(ctx, err), errHangingAborted)
}

// lastTransaction asks the brokers for the last transaction of the transactional ID. It returns nil if there is none.
func (s *Store) lastTransaction(ctx context.Context) (last *kadm.DescribedTransaction, err error) {
	err = kafkaclient.Retry(ctx, func() error { // kadm does not wait for a coordinator that is being elected
		described, err := kadm.NewClient(s.Client).DescribeTransactions(ctx, s.cfg.TransactionalID)
		if found, ok := described[s.cfg.TransactionalID]; ok {
			last, err = &found, found.Err
		}
		return err
	})
	if errors.Is(err, kerr.TransactionalIDNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("ask the brokers for the last transaction of %q: %w", s.cfg.TransactionalID, err)
	}
	return last, nil
}

// ledTopics returns the names of the checkpoint topic and the event topics. It fails with *NoLeaderError if a partition has no leader, because a
// transaction may hang there.
func (s *Store) ledTopics(ctx context.Context) ([]string, error) {
	all, err := kadm.NewClient(s.Client).ListTopics(ctx)
	if err != nil {
		return nil, fmt.Errorf("list topics: %w", err)
	}
	names := slices.DeleteFunc(all.Names(), func(name string) bool { return name != s.cfg.Topic && !s.cfg.IsEvents(name) })
	for _, name := range names {
		for _, p := range all[name].Partitions.Sorted() {
			if p.Leader < 0 {
				return nil, &NoLeaderError{name, p.Partition, p.OfflineReplicas}
			}
		}
	}
	return names, nil
}

// hanging returns the partitions of the checkpoint and event topics where producerID has an open transaction. After fencing there should be none. If
// any producer has an open transaction in a topic, this needs READ permission on that topic.
func (s *Store) hanging(ctx context.Context, producerID int64) (kadm.TopicsSet, error) {
	names, err := s.ledTopics(ctx)
	if err != nil {
		return nil, err
	}
	admin := kadm.NewClient(s.Client)
	uncommitted, err := kafkaclient.Ranges(ctx, names, admin.ListCommittedOffsets, admin.ListEndOffsets)
	if err != nil {
		return nil, err
	}
	open := kadm.TopicsSet{}
	for p, r := range uncommitted {
		if r.From < r.To { // a transaction of some producer is open
			open.Add(p.Topic, p.Number)
		}
	}
	if len(open) == 0 {
		return nil, nil
	}
	producers, err := admin.DescribeProducers(ctx, open)
	if err != nil {
		return nil, fmt.Errorf("ask whose transactions are open, which exactly_once needs READ for: %w", err)
	}
	ours := kadm.TopicsSet{}
	producers.EachPartition(func(p kadm.DescribedProducersPartition) {
		for _, active := range p.ActiveProducers {
			if active.ProducerID == producerID && active.CurrentTxnStartOffset >= 0 {
				ours.Add(p.Topic, p.Partition)
			}
		}
	})
	return ours, nil
}

// join adds partitions to the open transaction, so that its marker is written there. Only the protocol before Kafka 4.0 has a request for
// that; later a partition is added with its first record.
func (s *Store) join(ctx context.Context, added kadm.TopicsSet) error {
	client, err := s.cfg.newClient(ctx, kgo.MaxVersions(kversion.V3_0_0()))
	if err != nil {
		return err
	}
	defer client.Close()
	request := kmsg.NewPtrAddPartitionsToTxnRequest()
	request.TransactionalID = s.cfg.TransactionalID
	if request.ProducerID, request.ProducerEpoch, err = s.Client.ProducerID(ctx); err != nil {
		return err
	}
	for _, list := range added.IntoList() {
		topic := kmsg.NewAddPartitionsToTxnRequestTopic()
		topic.Topic, topic.Partitions = list.Topic, list.Partitions
		request.Topics = append(request.Topics, topic)
	}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	for _, topic := range response.Topics {
		for _, p := range topic.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return fmt.Errorf("end a transaction that hangs in partition %d of topic %q: %w", p.Partition, topic.Topic, err)
			}
		}
	}
	return nil
}

// partitions formats a set as topic/partition with spaces between them.
func partitions(set kadm.TopicsSet) string {
	var names []string
	set.Each(func(topic string, partition int32) { names = append(names, fmt.Sprintf("%s/%d", topic, partition)) })
	slices.Sort(names)
	return strings.Join(names, " ")
}
