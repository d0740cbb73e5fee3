package natsstate

import (
	"context"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

// List implements state.Shared.
func (s Store) List(ctx context.Context) (state.Values, error) {
	values := state.Values{}
	err := s.with(ctx, func(c *natsbroker.Conn) error {
		bucket, err := c.Info(ctx, s.bucket())
		if err != nil || bucket == nil {
			return err
		}
		ofAllDatabases := natsbroker.Span{Filter: "$KV." + s.Broker.CheckpointBucket + ".v1.*.values.>"}
		return c.Scan(ctx, bucket, ofAllDatabases, func(m *natsbroker.Message) error {
			switch key := lastToken(m.Subject); {
			case m.Header.Get(operation) != "":
				delete(values, key)
			case state.IsCheckpoint(key):
				values[key] = append([]byte{}, m.Data...)
			}
			return nil
		})
	})
	return values, err
}
