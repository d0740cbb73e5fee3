// Uses bridge.Options as another module can: through the fields and methods of an internal type that it cannot name.
package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka"
)

func main() {
	o := bridge.Options{AdoptSlot: true, AwaitDecisions: true, Until: 1, RetainEvery: time.Minute}
	o.Database.Name, o.Database.Slot, o.Database.Publication, o.Database.DSN = "shop", "slot", "publication", "postgres://127.0.0.1/shop"
	o.Database.Messages = slices.Grow(o.Database.Messages, 1)[:1]
	o.Database.Outbox = slices.Grow(o.Database.Outbox, 1)[:1]
	o.Database.Outbox[0].Table, o.Database.Outbox[0].Topic = "public.outbox", "events"
	o.Kafka.Brokers, o.Kafka.MaxRecord, o.Kafka.MaxBuffered = []string{"127.0.0.1:9092"}, 1<<20, 8<<20
	o.Kafka.PositionHeader, o.Kafka.Compression = "position", "lz4"
	o.Checkpoint.Topic, o.Checkpoint.Interval, o.Sink.File = "checkpoints", time.Second, ""
	o.Log, o.Databases, o.ExactlyOnce, o.AcceptGap, o.Offline, o.Admin = zerolog.Nop(), 1, false, false, false, nil
	o.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
	o.DialPostgres = o.Dial
	o.Options = o.Shared()

	store, err := o.Checkpoints("1")
	fmt.Println("Checkpoints", store.Topic, store.Key, err)
	fmt.Println("CheckpointKey", o.CheckpointKey())
	fmt.Println("Limits", o.Limits().Buffered)
	fmt.Println("SinkConfig", o.SinkConfig().MaxBuffered, o.TableSinkConfig().MaxBuffered, o.RouteConfig().PositionHeader)
	fmt.Println("Table", o.Table(o.Database.Outbox[0]).Name)
	status := bridge.New(o).Status()
	fmt.Println("Status", status.Database, status.Slot, status.State)
	for _, class := range []bridge.Class{bridge.Retry, bridge.Poison, bridge.Fatal, bridge.Standby, bridge.Lost, bridge.Gap} {
		fmt.Println("ExitCode", class, class.ExitCode())
	}
}

var _ interface {
	ConnConfig() (*pgx.ConnConfig, error)
	ConnectSQL(context.Context) (*pgx.Conn, error)
	DecodeConfig() decode.Config
	FormerMessages(*checkpoint.Checkpoint) bool
	IndexKept() time.Duration
	KafkaClient() ([]kgo.Opt, error)
	NoCheckpoint() error
	OpenSink(context.Context, kafka.Config) (sink.Sink, error)
	PrepareCheckpoints(context.Context, string, func(string)) error
	ReadCheckpoint(context.Context) (*checkpoint.Checkpoint, error)
	ReadCheckpoints(context.Context) (*checkpoint.Checkpoint, map[string][]byte, error)
	Resolve(context.Context, *pgx.Conn) error
	ResolveAll(context.Context, *pgx.Conn) error
	RouteConfig() route.Config
	Tables() ([]decode.Table, []replication.Table)
	WhyUnacknowledged(bool) string
	WithSQL(context.Context, func(*pgx.Conn) error) error
} = &bridge.Options{}

func _(ctx context.Context, o bridge.Options) {
	_ = o.Schema(o.Database.Outbox[0].Schema)
	_, _ = bridge.ReadPoison(ctx, o.Options)
	_, _ = bridge.RetryDeadLetters(ctx, o.Options, nil)
}
