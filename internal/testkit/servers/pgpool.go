package servers

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
)

// pgpoolConfig balances reads, and gives all of them to the standby.
const pgpoolConfig = `backend_clustering_mode = 'streaming_replication'
listen_addresses = '127.0.0.1'
port = %d
pcp_listen_addresses = ''
pcp_port = %d
socket_dir = '%[3]s'
pcp_socket_dir = '%[3]s'
logdir = '%[3]s'
pid_file_name = '%[3]s/pid'
pool_passwd = ''
num_init_children = 24
sr_check_user = 'postgres'
sr_check_period = 0
failover_on_backend_error = off
load_balance_mode = on
backend_hostname0 = '127.0.0.1'
backend_port0 = %d
backend_weight0 = 0
backend_flag0 = 'ALWAYS_PRIMARY'
backend_hostname1 = '127.0.0.1'
backend_port1 = %d
backend_weight1 = 1
`

// Pgpool starts Pgpool-II, which must be on PATH, in front of a primary and its standby. The caller must call Close.
func Pgpool(ctx context.Context, primary, standby *PG) (*Pooler, error) {
	program, err := exec.LookPath("pgpool")
	if err != nil {
		return nil, fmt.Errorf("%w (hint: make test-all PART=poolers)", err)
	}
	d, err := newDaemon(2)
	if err != nil {
		return nil, err
	}
	p := &Pooler{d}
	config := fmt.Sprintf(pgpoolConfig, d.ports[0].number, d.ports[1].number, d.path(""), primary.Port(), standby.Port())
	err = errors.Join(d.write("pgpool.conf", config), d.write("pcp.conf", ""))
	if err == nil {
		err = d.start(ctx, d.command(program, "-n", "-f", d.path("pgpool.conf"), "-F", d.path("pcp.conf")), listening(p.Addr()))
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return p, nil
}
