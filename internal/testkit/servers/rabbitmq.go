package servers

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/walferry/walferry/internal/testkit/certs"
)

// RabbitPassword is that of the user "walferry", who may do everything. Tests can look for it in what walferry prints.
const RabbitPassword = "rabbit-pw-7Qx2"

// The listeners of a Rabbit.
const (
	rabbitPlain = iota
	rabbitTLS
	rabbitErlang
	rabbitEPMD
	rabbitListeners
)

// RabbitOptions configure a RabbitMQ server. The zero value is a server without TLS.
type RabbitOptions struct {
	Config  []string // more lines for rabbitmq.conf
	Plugins []string // such as rabbitmq_consistent_hash_exchange
	Join    *Rabbit  // the first node of a cluster, which must be closed last
	// With TLS, the server also listens with a certificate of this authority, and wants one from each client.
	// With the mechanism EXTERNAL, the certificate's common name is the user.
	TLS *certs.Authority
}

// A Rabbit is one RabbitMQ node, with a port mapper (epmd) for its cluster. Both listen on the loopback only.
// Methods that start or end it must not run at the same time.
type Rabbit struct {
	script  string // rabbitmq-server
	erts    string // the directory with epmd and erl_call
	path    string // PATH with erl
	cookie  string
	first   *Rabbit // of its cluster; it has the port mapper
	scratch *scratch
	ports   []port
	epmd    *process
	process *process // the last one started
	vhosts  atomic.Int64
}

// RabbitMQ starts a server, and returns when it accepts clients. ctx bounds only that; the server runs until [Rabbit.Close], which the caller must call.
// A start takes several seconds of CPU, so tests share a server, and each asks for a [Rabbit.VHost].
func RabbitMQ(ctx context.Context, opts RabbitOptions) (*Rabbit, error) {
	r := &Rabbit{cookie: rand.Text()}
	r.first = cmp.Or(opts.Join, r)
	r.cookie = r.first.cookie
	err := r.find()
	if err != nil {
		return nil, err
	}
	if r.scratch, err = newScratch(nil); err != nil {
		return nil, err
	}
	if err := r.prepare(opts); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	if err := r.Start(ctx); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// find looks for RabbitMQ and Erlang: on PATH, or else where test/servers/rabbitmq.sh installs them.
func (r *Rabbit) find() error {
	var prefix string
	if onPath, err := exec.LookPath("rabbitmq-server"); err == nil {
		r.script, prefix = onPath, filepath.Dir(filepath.Dir(onPath))
	} else if home, err := fetched(); err == nil {
		prefix = filepath.Join(filepath.Dir(home), "rabbitmq")
	}
	// What packages put on PATH is a wrapper that changes the account or the directories.
	for _, dir := range []string{"sbin", "bin"} {
		if script, err := exec.LookPath(filepath.Join(prefix, "lib", "rabbitmq", dir, "rabbitmq-server")); err == nil {
			r.script = script
		}
	}
	if r.script == "" {
		return errors.New("RabbitMQ is not installed: put rabbitmq-server on PATH, or run `sh test/servers/rabbitmq.sh` in the repository")
	}
	r.path = filepath.Join(prefix, "bin") + string(os.PathListSeparator) + os.Getenv("PATH")
	for _, dir := range filepath.SplitList(r.path) {
		erl, err := filepath.EvalSymlinks(filepath.Join(dir, "erl"))
		if err != nil {
			continue
		}
		if found, _ := filepath.Glob(filepath.Join(filepath.Dir(erl), "..", "erts-*", "bin", "erl_call")); len(found) > 0 {
			r.erts = filepath.Dir(found[0])
			return nil
		}
	}
	return fmt.Errorf("no Erlang for %s: put erl on PATH", r.script)
}

// prepare holds the ports, writes the configuration and starts the port mapper.
func (r *Rabbit) prepare(opts RabbitOptions) (err error) {
	for range rabbitListeners {
		held, err := holdPort()
		if err != nil {
			return err
		}
		r.ports = append(r.ports, held)
	}
	config, plugins := []string{
		"listeners.tcp.1 = " + r.Addr(), "distribution.listener.interface = 127.0.0.1",
		"default_user = walferry", "default_pass = " + RabbitPassword, "log.console = true", "log.file = false",
	}, slices.Clone(opts.Plugins)
	if r.first != r {
		config = append(config, "cluster_formation.peer_discovery_backend = classic_config",
			"cluster_formation.classic_config.nodes.1 = "+r.first.name(), "cluster_formation.classic_config.nodes.2 = "+r.name())
	}
	files := map[string]string{".erlang.cookie": r.cookie}
	if opts.TLS != nil {
		own := opts.TLS.Server()
		files["ca.pem"] = opts.TLS.Pem
		files["cert.pem"] = own.Cert
		files["key.pem"] = own.Key
		plugins = append(plugins, "rabbitmq_auth_mechanism_ssl")
		config = append(config, "listeners.ssl.1 = "+r.TLSAddr(),
			"ssl_options.cacertfile = "+r.scratch.path("ca.pem"),
			"ssl_options.certfile = "+r.scratch.path("cert.pem"),
			"ssl_options.keyfile = "+r.scratch.path("key.pem"),
			"ssl_options.verify = verify_peer", "ssl_options.fail_if_no_peer_cert = true",
			"auth_mechanisms.1 = PLAIN", "auth_mechanisms.2 = EXTERNAL", "ssl_cert_login_from = common_name")
	}
	files["rabbitmq.conf"] = strings.Join(append(config, opts.Config...), "\n")
	files["enabled_plugins"] = "[" + strings.Join(plugins, ",") + "]."
	for name, content := range files {
		if err := os.WriteFile(r.scratch.path(name), []byte(content+"\n"), 0o600); err != nil {
			return err
		}
	}
	if r.first != r {
		return nil
	}
	r.epmd, err = startProcess(r.command(filepath.Join(r.erts, "epmd"), "-relaxed_command_check"), nil, syscall.SIGKILL)
	return err
}

func (r *Rabbit) name() string {
	if r.first == r {
		return "rabbit@localhost"
	}
	return fmt.Sprintf("rabbit%d@localhost", r.ports[rabbitErlang].number)
}

// command returns a command that sees nothing of another RabbitMQ on this machine.
func (r *Rabbit) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir = r.scratch.dir
	cmd.Env = []string{
		"PATH=" + r.path, "LC_ALL=C.UTF-8", "HOME=" + r.scratch.dir,
		"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + strconv.Itoa(r.first.ports[rabbitEPMD].number), "ERL_CRASH_DUMP_SECONDS=0",
		"RABBITMQ_NODENAME=" + r.name(), "RABBITMQ_DIST_PORT=" + strconv.Itoa(r.ports[rabbitErlang].number),
		"RABBITMQ_CONFIG_FILE=" + r.scratch.path("rabbitmq.conf"), "RABBITMQ_CONFIG_FILES=" + r.scratch.path("none"),
		"RABBITMQ_ADVANCED_CONFIG_FILE=" + r.scratch.path("none.config"), "RABBITMQ_CONF_ENV_FILE=" + r.scratch.path("none"),
		"RABBITMQ_ENABLED_PLUGINS_FILE=" + r.scratch.path("enabled_plugins"),
		"RABBITMQ_MNESIA_BASE=" + r.scratch.path("data"), "RABBITMQ_LOG_BASE=" + r.scratch.path("log"),
		// With this the script becomes the server, so that signals reach it.
		"RABBITMQ_ALLOW_INPUT=1",
		// Idle schedulers spin by default, which takes the CPU from what is tested.
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-noinput +sbwt none +sbwtdcpu none +sbwtdio none -start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
	}
	return cmd
}

// Addr returns host:port of the listener without TLS. It stays the same over restarts.
func (r *Rabbit) Addr() string { return r.ports[rabbitPlain].addr() }

// TLSAddr returns host:port of the listener that [RabbitOptions.TLS] adds.
func (r *Rabbit) TLSAddr() string { return r.ports[rabbitTLS].addr() }

// URL returns that of the default virtual host, with user and password.
func (r *Rabbit) URL() string { return "amqp://walferry:" + RabbitPassword + "@" + r.Addr() + "/" }

// VHost creates an empty virtual host, and returns its URL. Its exchanges and queues are invisible in all others.
func (r *Rabbit) VHost(ctx context.Context) (url string, err error) {
	name := "test" + strconv.FormatInt(r.vhosts.Add(1), 10)
	err = r.Eval(ctx, fmt.Sprintf(`ok = rabbit_vhost:add(<<%[1]q>>, <<"test">>),
		ok = rabbit_auth_backend_internal:set_permissions(<<"walferry">>, <<%[1]q>>, <<".*">>, <<".*">>, <<".*">>, <<"test">>)`, name))
	return r.URL() + name, err
}

// Eval evaluates Erlang expressions in the server, like `rabbitmqctl eval` but in milliseconds. It fails if they raise an error.
func (r *Rabbit) Eval(ctx context.Context, expressions string) error {
	cmd := r.command(filepath.Join(r.erts, "erl_call"), "-address", r.ports[rabbitErlang].addr(), "-c", r.cookie, "-R", "-e")
	cmd.Stdin = strings.NewReader(expressions + ", evaluated.\n")
	if output, err := runCommand(ctx, cmd, nil); err != nil || !strings.HasPrefix(output, "{ok, evaluated}") {
		return errors.Join(fmt.Errorf("evaluate %s in RabbitMQ: %s", expressions, output), err)
	}
	return nil
}

// Alarm raises or clears the memory alarm. While it is raised, the server blocks each connection that publishes.
func (r *Rabbit) Alarm(ctx context.Context, raised bool) error {
	if raised {
		return r.Eval(ctx, "ok = vm_memory_monitor:set_vm_memory_high_watermark({absolute, 1})")
	}
	return r.Eval(ctx, "ok = vm_memory_monitor:set_vm_memory_high_watermark(0.6)")
}

// Settle makes the queues and bindings that exist survive a kill. The server writes the names of quorum queues to disk with a delay, and a
// queue that is killed before then loses its messages and never answers again. RabbitMQ 3 also delays the log of Mnesia, which has the bindings.
func (r *Rabbit) Settle(ctx context.Context) error {
	// A table that is named by a binary belongs to a virtual host, which another test may delete meanwhile.
	return r.Eval(ctx, `[_|_] = [ok = dets:sync(Table) || Table <- dets:all(), not is_binary(Table)],
		ok = case whereis(mnesia_monitor) of undefined -> ok; _ -> mnesia:sync_log() end`)
}

// PID returns the process id of the server that was started last.
func (r *Rabbit) PID() int { return r.process.cmd.Process.Pid }

// Log returns the end of the server's log, at most 8 KiB, for the output of a test that fails.
func (r *Rabbit) Log() string { return r.scratch.logTail() }

// Start starts the server on its data directory and ports, and returns when it accepts clients. It fails if the server is running.
func (r *Rabbit) Start(ctx context.Context) error {
	if r.process.running() {
		return fmt.Errorf("start RabbitMQ: it is running (process %d)", r.PID())
	}
	log, err := r.scratch.openLog()
	if err != nil {
		return fmt.Errorf("start RabbitMQ: %w", err)
	}
	defer log.Close() //nolint:errcheck // the server has its own handle
	cmd := r.command(r.script)
	cmd.Stdout, cmd.Stderr = log, log
	if r.process, err = startProcess(cmd, nil, syscall.SIGKILL); err != nil {
		return fmt.Errorf("start RabbitMQ: %w", err)
	}
	if err := r.process.awaitReady(ctx, r.greets); err != nil {
		return errors.Join(fmt.Errorf("start RabbitMQ: %w; its log ends with:\n%s", err, r.Log()), r.Kill())
	}
	return nil
}

// greets returns nil if the server answers the header of AMQP 0-9-1, and has finished its start.
func (r *Rabbit) greets(ctx context.Context) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", r.Addr())
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // only a probe
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := io.WriteString(conn, "AMQP\x00\x00\x09\x01"); err != nil {
		return err
	}
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		return err
	}
	return r.Eval(ctx, "ok = rabbit:await_startup()")
}

// Stop shuts the server down with SIGTERM, and returns when it has ended. It does nothing if the server does not run.
func (r *Rabbit) Stop() error {
	if !r.process.running() {
		return nil
	}
	if err := r.process.stop(syscall.SIGTERM); err != nil {
		return fmt.Errorf("stop RabbitMQ: %w; its log ends with:\n%s", err, r.Log())
	}
	return nil
}

// Kill ends the server with SIGKILL, and returns when it is gone. It does nothing if the server does not run.
func (r *Rabbit) Kill() error { return r.process.kill() }

// Restart kills the server, and starts it again. It keeps its queues and bindings, but only those messages that it has written by itself.
func (r *Rabbit) Restart(ctx context.Context) error {
	if err := errors.Join(r.Settle(ctx), r.Kill()); err != nil {
		return err
	}
	return r.Start(ctx)
}

// Freeze stops the server with SIGSTOP: its connections stay open, and nothing answers until [Rabbit.Thaw].
func (r *Rabbit) Freeze() error { return r.process.signal(syscall.SIGSTOP) }

// Thaw lets a frozen server continue.
func (r *Rabbit) Thaw() error { return r.process.signal(syscall.SIGCONT) }

// Close kills the server and removes everything it has written. The Rabbit cannot be used any more.
func (r *Rabbit) Close() error {
	err := errors.Join(r.Kill(), r.epmd.kill(), r.scratch.remove())
	for _, held := range r.ports {
		err = errors.Join(err, held.release())
	}
	return err
}
