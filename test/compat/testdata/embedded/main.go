// Embeds walferry with the packages of the first release. The argument is a configuration file.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/bridge/config"
	"github.com/walferry/walferry/bridge/reconcile"
	"github.com/walferry/walferry/bridge/recovery"
	"github.com/walferry/walferry/bridge/replay"
	"github.com/walferry/walferry/bridge/setup"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/table"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	cfg, say := must(config.Load(os.Args[1])), func(string) {}
	o := bridge.Options{Metrics: bridge.NewMetrics(prometheus.NewRegistry(), "", "")}
	o.Database, o.Kafka, o.Checkpoint, o.Log = cfg.Databases[0], cfg.Kafka, cfg.Checkpoint, zerolog.Nop()
	conn := must(replication.ConnectSQL(ctx, must(o.ConnConfig())))
	insert := func(id string) {
		must(conn.Exec(ctx, "insert into outbox values ($1, 'order', 'a', 'Placed', jsonb_build_object('id', $1::text))", id))
	}
	publish := func(id string) {
		insert(id)
		once := o
		once.Until = must(replication.ReadRetention(ctx, conn, "walferry")).Slot.ServerLSN
		must(0, bridge.New(once).Run(ctx))
	}

	fmt.Println("slot", must(replication.HasSlot(ctx, conn, "walferry")), replication.Holder(ctx, conn, "walferry"))
	fmt.Println("backfill", must(setup.Backfill(ctx, recovery.Options{Options: o, Say: say})).Sent)
	must(0, setup.Run(ctx, o, say))
	fmt.Println("slot", must(replication.HasSlot(ctx, conn, "walferry")))
	publish("a2")
	fmt.Println("saved", must(replay.Save(ctx, o, "s", false)).Pos == must(bridge.ReadCheckpoint(ctx, o)).Pos)
	publish("a3")
	report := must(replay.Run(ctx, replay.Options{Options: o, Ask: replay.Ask{FromName: "s"}, Lines: io.Discard, Say: say}))
	fmt.Println("replay", report.Events, must(decode.ParsePosition(report.First.Position.String())).Timeline)
	fmt.Println("from the table", must(replay.FromTable(ctx, replay.Options{Options: o, DryRun: true, Say: say})).Events)
	must(0, replay.Forget(ctx, o, "s"))
	fmt.Println("window", must(replay.ReadWindow(ctx, o)).Slot, len(must(replay.ReadPositions(ctx, o)).Saved))

	must(conn.Exec(ctx, "select pg_terminate_backend(active_pid, 60000) from pg_replication_slots; select pg_drop_replication_slot('walferry')"))
	insert("a4")
	fmt.Println("recover", must(recovery.Run(ctx, recovery.Options{Options: o, Say: say})).Sent)
	go func() { _ = bridge.New(o).Run(ctx) }()
	result := must(reconcile.Run(ctx, reconcile.Options{Options: o, Memory: 1 << 20, Timeout: time.Minute}))
	fmt.Println("reconcile", result.Agree, result.Total.Rows)
	outbox := bridge.OutboxTable(o.Database.Outbox[0])
	fmt.Println(bridge.Published(outbox), must(must(table.Open(ctx, must(o.ConnConfig()), "")).Count(ctx, table.Query{Table: outbox})))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
