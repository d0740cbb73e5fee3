package pg

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/wait"
)

// pgx waits for each silent host in turn, at every connection. Here they use up their connect_timeout together, and a process
// remembers the host that has answered.
// The hosts do not race: if two claim to be the primary, the earlier one must win, even if it is slower.

const (
	// probeAfter is how long a connection may take before the later hosts are probed.
	probeAfter = 500 * time.Millisecond
	// preferFor is how long a host is tried before those that were silent.
	preferFor = time.Minute
)

var errLaterHost = errors.New("a later host has answered")

// preference is the host to try first.
type preference struct {
	host  string
	until time.Time
}

// laterHost returns the first host after the second that accepts a connection, once the second has failed and the first has had its time.
// It returns "" if there is none, or if ctx ends. pgx reaches the second host as soon by itself.
func laterHost(ctx context.Context, cfg *pgx.ConnConfig) string {
	firstExpires := time.Now().Add(cfg.ConnectTimeout)
	later := hosts(cfg)[1:]
	wait.For(ctx, probeAfter)
	if len(later) < 2 || ctx.Err() != nil {
		return ""
	}
	accepts := make([]bool, len(later))
	var probes sync.WaitGroup
	for i, host := range later {
		probes.Go(func() { accepts[i] = probe(ctx, cfg, host) })
	}
	probes.Wait()
	wait.For(ctx, time.Until(firstExpires))
	if i := slices.Index(accepts, true); i > 0 && ctx.Err() == nil {
		return later[i]
	}
	return ""
}

func probe(ctx context.Context, cfg *pgx.ConnConfig, host string) bool {
	conn, err := pgconn.ConnectConfig(ctx, &only(cfg, host).Config)
	if err == nil {
		_ = conn.Close(ctx)
	}
	return err == nil
}

func withFirst(cfg *pgx.ConnConfig, host string) *pgx.ConnConfig {
	cfg = cfg.Copy() // pgx finds a client certificate by the pointer to its TLS settings, so all of these must come from the copy
	var front, back []*pgconn.FallbackConfig
	for _, way := range ways(cfg) {
		if hostOf(way) == host {
			front = append(front, way)
		} else {
			back = append(back, way)
		}
	}
	all := slices.Concat(front, back)
	cfg.Host = all[0].Host
	cfg.Port = all[0].Port
	cfg.TLSConfig = all[0].TLSConfig
	cfg.Fallbacks = all[1:]
	return cfg
}

// only returns a copy of cfg without its other hosts, or cfg itself if it lacks the host.
func only(cfg *pgx.ConnConfig, host string) *pgx.ConnConfig {
	if !slices.Contains(hosts(cfg), host) {
		return cfg
	}
	one := withFirst(cfg, host)
	one.Fallbacks = slices.DeleteFunc(one.Fallbacks, func(way *pgconn.FallbackConfig) bool { return hostOf(way) != host })
	return one
}

// HasSeveral reports whether cfg has more than one host.
func HasSeveral(cfg *pgx.ConnConfig) bool { return len(hosts(cfg)) > 1 }

// ways returns the attempts that pgx makes. A host may have one with TLS and one without.
func ways(cfg *pgx.ConnConfig) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: cfg.Host, Port: cfg.Port, TLSConfig: cfg.TLSConfig}}, cfg.Fallbacks...)
}

// HostOf returns the host that conn has reached, as Answer.Host has it.
func HostOf(conn *pgconn.PgConn) string {
	info := conn.ConnectionInfo()
	return hostOf(&pgconn.FallbackConfig{Host: info.Host, Port: info.Port})
}

func hostOf(way *pgconn.FallbackConfig) string { return fmt.Sprintf("%s:%d", way.Host, way.Port) }

func hosts(cfg *pgx.ConnConfig) (all []string) {
	for _, way := range ways(cfg) {
		all = append(all, hostOf(way))
	}
	return slices.Compact(all)
}

func listKey(cfg *pgx.ConnConfig) string {
	return strings.Join(slices.Sorted(slices.Values(hosts(cfg))), ",")
}

// LocalPort returns the port of the client's end of conn, or 0 unless it uses TCP.
func LocalPort(conn *pgx.Conn) int {
	if addr, ok := conn.PgConn().Conn().LocalAddr().(*net.TCPAddr); ok {
		return addr.Port
	}
	return 0
}
