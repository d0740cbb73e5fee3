package harness

import (
	"context"
	cryptorand "crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/examples/shop"
	"github.com/walferry/walferry/examples/shop/service"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/servers/download"
)

func senders() []string { return []string{service.Order, service.Payment, service.Inventory} }

func (r *run) startStyleServer(ctx context.Context) error {
	if r.Server == nil {
		return nil
	}
	p, err := r.Server(r.dir)
	if err != nil {
		return err
	}
	return r.startProcess(ctx, p)
}

func (r *run) startPostgres(ctx context.Context) error {
	pg, err := servers.Postgres(ctx, "18", servers.PostgresOptions{
		Password: cryptorand.Text(), // the port is open to everybody on this machine
		Settings: map[string]string{"max_connections": "300"},
		Fetch:    func(ctx context.Context, dir string) error { return download.Postgres(ctx, dir, r.say) },
	})
	if err != nil {
		return err
	}
	r.add("postgres", pg, pg.Close)
	admin, err := pgxpool.New(ctx, pg.DSN("postgres"))
	if err != nil {
		return err
	}
	defer admin.Close()
	for _, name := range shop.Names() {
		r.cfg.DSNs[name] = pg.DSN(name)
		if err := r.createDatabase(ctx, admin, name); err != nil {
			return fmt.Errorf("create the database of %s: %w", name, err)
		}
	}
	return r.supplyItems(ctx)
}

func (r *run) createDatabase(ctx context.Context, admin *pgxpool.Pool, name string) error {
	if _, err := admin.Exec(ctx, `CREATE DATABASE `+pgx.Identifier{name}.Sanitize()); err != nil {
		return err
	}
	pool, err := pgxpool.New(ctx, r.cfg.DSNs[name])
	if err != nil {
		return err
	}
	r.pools[name], r.closers = pool, append(r.closers, pool.Close)
	s, schema, err := shop.New(name, r.Style.Style, r.cfg, pool)
	if err != nil {
		return err
	}
	r.handled[name] = slices.Collect(maps.Keys(s.Handlers))
	_, err = pool.Exec(ctx, schema)
	return err
}

// bridgeDatabase is the entry of one service in walferry.yaml.
const bridgeDatabase = `
  - name: %[1]s
    dsn: %[2]q
    slot: shop_%[1]s
    publication: walferry
    outbox:
      - table: public.outbox
        topic: %[3]sshop.{aggregatetype}
        headers: {type: type, traceparent: traceparent}
`

func (r *run) bridgeConfig() string { return filepath.Join(r.dir, "walferry.yaml") }

func (r *run) startBridge(ctx context.Context) error {
	addr, prefix := FreeAddr(), ""
	if r.relays() {
		prefix = relayPrefix
	}
	config := fmt.Sprintf("%s\nadmin: {listen: %q}\ndatabases:", r.sinkKeys, addr)
	for _, name := range senders() {
		config += fmt.Sprintf(bridgeDatabase, name, r.cfg.DSNs[name], prefix)
	}
	path := r.bridgeConfig()
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		return err
	}
	if _, err := exec.LookPath(r.walferry); err != nil {
		return fmt.Errorf("%w: run `make build`", err)
	}
	if output, err := exec.CommandContext(ctx, r.walferry, "init", "--config", path).CombinedOutput(); err != nil {
		return fmt.Errorf("walferry init: %w\n%s", err, output)
	}
	return r.startProcess(ctx, &Process{Name: "walferry", Addr: addr, Args: []string{r.walferry, "run", "--config", path}})
}

func (r *run) startServices(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	for _, name := range shop.Names() {
		r.cfg.Addrs[name] = FreeAddr()
	}
	config, err := json.Marshal(r.cfg)
	if err != nil {
		return err
	}
	for _, name := range shop.Names() {
		err := r.startProcess(ctx, &Process{
			Name: name, Addr: r.cfg.Addrs[name], Args: []string{self, "--serve", name, "--style", r.Name},
			Env: []string{"SHOP_CONFIG=" + string(config), "OTEL_SERVICE_NAME=" + name},
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitConsumers returns when all services consume. RabbitMQ gives a service only the messages that are published after its first start.
func (r *run) awaitConsumers(ctx context.Context) error {
	client := service.NewClient()
	defer client.CloseIdleConnections()
	for _, name := range senders() {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.cfg.Addrs[name]+"/readyz", nil)
		if err != nil {
			return err
		}
		err = Retry(ctx, func() error {
			response, err := client.Do(request)
			if err != nil {
				return err
			}
			_ = response.Body.Close()
			if response.StatusCode != http.StatusOK {
				return fmt.Errorf("%s is not ready: see its log", name)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if rabbit, ok := r.victims[service.RabbitMQ].(*servers.Rabbit); ok && r.faults {
		return rabbit.Settle(ctx)
	}
	return nil
}

func (r *run) startProcess(ctx context.Context, p *Process) error {
	p.Dir, p.OnExit = r.dir, r.fail
	r.add(p.Name, p, p.Kill)
	return p.Start(ctx)
}

// add lets faults kill a process, and has stop called at the end of the run.
func (r *run) add(name string, v victim, stop func() error) {
	r.victims[name] = v
	r.closers = append(r.closers, func() {
		if err := stop(); err != nil {
			r.say("stop %s: %v", name, err)
		}
	})
}
