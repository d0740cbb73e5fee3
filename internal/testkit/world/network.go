package world

import (
	"fmt"
	"net"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/netfault"
)

// ThroughProxies puts a proxy between the world's bridges and each server.
func (w *World) ThroughProxies() (postgres, kafka *netfault.Proxy) {
	w.T.Helper()
	cfg, err := pgx.ParseConfig(w.DSN())
	if err != nil {
		w.T.Fatal(err)
	}
	postgres = netfault.NewProxy(w.T, net.JoinHostPort(cfg.Host, fmt.Sprint(cfg.Port)))
	kafka = netfault.NewProxy(w.T, w.Cfg.Kafka.Brokers[0])
	w.DialPostgres, w.DialKafka = postgres.Dial, kafka.Dial
	return postgres, kafka
}
