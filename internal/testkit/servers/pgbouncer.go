package servers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
)

// Pooler is a PgBouncer or a Pgpool-II in front of all databases of a server, for its superuser.
type Pooler struct{ *daemon }

// PgBouncer starts one with more settings, such as "pool_mode = transaction". The caller must call Close.
func PgBouncer(ctx context.Context, pg *PG, settings ...string) (*Pooler, error) {
	home, err := neighbour("pgbouncer", pg.account)
	if err != nil {
		return nil, err
	}
	libraries, err := filepath.Glob(filepath.Join(home, "usr", "lib", "*-linux-gnu"))
	if err != nil {
		return nil, err
	}
	d, err := newDaemon(1)
	if err != nil {
		return nil, err
	}
	p := &Pooler{d}
	err = errors.Join(d.write("users", `"postgres" ""`+"\n"), d.write("pgbouncer.ini", fmt.Sprintf(`[databases]
* = host=127.0.0.1 port=%d
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = trust
auth_file = users
%s
`, pg.Port(), d.ports[0].number, strings.Join(settings, "\n"))))
	if err == nil {
		cmd := d.command(filepath.Join(home, "usr", "sbin", "pgbouncer"), "pgbouncer.ini")
		cmd.Env = append(cmd.Env, "LD_LIBRARY_PATH="+strings.Join(libraries, ":"))
		err = d.start(ctx, cmd, listening(p.Addr()))
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return p, nil
}

// Addr returns the host and port for clients.
func (p *Pooler) Addr() string { return p.ports[0].addr() }

// listening returns a check that somebody accepts connections at an address.
func listening(addr string) func(context.Context) error {
	return func(ctx context.Context) error {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	}
}
