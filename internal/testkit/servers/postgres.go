package servers

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5"
)

// PostgresVersions returns the major versions that Postgres can run, oldest first.
func PostgresVersions() []string { return []string{"14", "15", "16", "17", "18", NewestPostgres} }

// NewestPostgres is the version for tests that need only one.
const NewestPostgres = "19"

// PostgresOptions are the choices for a cluster. The zero value is a good one for most tests.
type PostgresOptions struct {
	// Settings go into postgresql.conf and win over those of this package: listen_addresses=127.0.0.1, no Unix
	// sockets, wal_level=logical, 20 walsenders and slots, fsync=off.
	Settings map[string]string
	// Fsync has Postgres flush its WAL and data to disk. Without it, data still survives Kill, but not a crash of the
	// machine, and commits take less time than on a real server.
	Fsync bool
	// InitArgs are more arguments of initdb, for example --encoding=SQL_ASCII. They win over --encoding=UTF8 and
	// --locale=C.
	InitArgs []string
	// Password is that of the superuser. Without one, everybody on this machine may connect.
	Password string
	// QuickConnections has the C library give a new backend its memory in few, large pages.
	// Short connections then cost less CPU, and each connection takes a few MB more.
	QuickConnections bool
	// Complete runs the build that test/servers/neighbours.sh installs, which has all programs. [PG.Upgrade] needs it.
	Complete bool
	// Fetch puts bin, lib and share of this version into dir, if `make servers` has not fetched it. They are kept for later
	// runs. Without Fetch, a missing version is an error.
	Fetch func(ctx context.Context, dir string) error
}

// PG is a Postgres cluster with one server on a loopback port. Its superuser is postgres.
//
// Start, Restart and Close must not run at the same time as a method that starts or ends the server; the others may,
// for example Kill while Stop waits.
type PG struct {
	version  string
	bin      string
	password string
	env      []string // more variables for its programs
	account  *syscall.Credential
	scratch  *scratch
	port     port
	process  *process // the last one started
}

// Postgres creates a cluster of the major version, see [PostgresVersions], and starts its server. It returns when the
// server accepts connections. ctx bounds only that; the server runs until [PG.Close], which the caller must call.
func Postgres(ctx context.Context, version string, opts PostgresOptions) (*PG, error) {
	pg, err := newPG(ctx, version, opts)
	if err != nil {
		return nil, fmt.Errorf("postgres %s: %w", version, err)
	}
	if err := pg.initialize(ctx, opts); err != nil {
		return nil, errors.Join(fmt.Errorf("create a postgres %s cluster: %w", version, err), pg.Close())
	}
	if err := pg.Start(ctx); err != nil {
		return nil, errors.Join(err, pg.Close())
	}
	return pg, nil
}

func newPG(ctx context.Context, version string, opts PostgresOptions) (*PG, error) {
	if !slices.Contains(PostgresVersions(), version) {
		return nil, fmt.Errorf("no such version here: want one of %s", strings.Join(PostgresVersions(), ", "))
	}
	account, err := postgresAccount()
	if err != nil {
		return nil, err
	}
	var binaries string
	if opts.Complete {
		binaries, err = neighbour("postgres-"+version, account)
	} else {
		binaries, err = postgresBinaries(ctx, version, account, opts.Fetch)
	}
	if err != nil {
		return nil, err
	}
	scratch, err := newScratch(account)
	if err != nil {
		return nil, err
	}
	port, err := holdPort()
	if err != nil {
		return nil, errors.Join(err, scratch.remove())
	}
	pg := &PG{
		version: version, bin: filepath.Join(binaries, "bin"), password: opts.Password, account: account, scratch: scratch, port: port,
	}
	if opts.QuickConnections {
		pg.env = []string{largePages}
	}
	return pg, nil
}

// largePages has glibc grow the heap by 8 MiB at a time, in transparent huge pages. Other C libraries ignore it.
const largePages = "GLIBC_TUNABLES=glibc.malloc.hugetlb=1:glibc.malloc.top_pad=8388608:glibc.malloc.mmap_threshold=8388608"

// createDataDir copies the template if that serves, or else runs initdb.
func (pg *PG) createDataDir(ctx context.Context, opts PostgresOptions) error {
	usualArgs := len(opts.InitArgs) == 0 && opts.Password == ""
	usualBinaries := !opts.Complete && opts.Fetch == nil
	if usualArgs && usualBinaries {
		// There is no template if the binaries are in the cache of another account.
		if template, err := pg.template(ctx); err == nil {
			return pg.copyTemplate(template)
		}
	}
	return pg.initdb(ctx, opts.InitArgs)
}

// initdb creates the data directory, with more arguments than the usual ones.
func (pg *PG) initdb(ctx context.Context, more []string) error {
	if err := os.Mkdir(pg.DataDir(), 0o700); err != nil {
		return err
	}
	args := []string{"--pgdata=" + pg.DataDir(), "--username=postgres", "--auth=trust", "--no-sync", "--encoding=UTF8", "--locale=C"}
	if pg.password != "" {
		file := pg.scratch.path("password")
		if err := errors.Join(os.WriteFile(file, []byte(pg.password), 0o600), giveAway(file, pg.account)); err != nil {
			return err
		}
		args = append(args, "--auth=scram-sha-256", "--pwfile="+file)
	}
	if err := giveAway(pg.DataDir(), pg.account); err != nil {
		return err
	}
	initdb := pg.command("initdb", append(args, more...)...)
	output, err := runCommand(ctx, initdb, pg.account)
	if err != nil {
		return fmt.Errorf("initdb: %w\n%s", err, output)
	}
	return nil
}

// initialize creates the data directory and its configuration.
func (pg *PG) initialize(ctx context.Context, opts PostgresOptions) error {
	if err := pg.createDataDir(ctx, opts); err != nil {
		return err
	}
	settings := map[string]string{
		"listen_addresses":        "127.0.0.1",
		"port":                    fmt.Sprint(pg.Port()),
		"unix_socket_directories": "",
		// In the data directory rather than in /dev/shm, where a killed server would leave it behind.
		"dynamic_shared_memory_type": "mmap",
		"wal_level":                  "logical",
		"max_wal_senders":            "20",
		"max_replication_slots":      "20",
		"fsync":                      "off",
		"log_line_prefix":            "%m [%p] %a ",
	}
	if opts.Fsync {
		settings["fsync"] = "on"
	}
	maps.Copy(settings, opts.Settings)
	return pg.appendConf(settings)
}

// command returns a command of the cluster's binaries. It sees nothing of the environment of the tests, where PGPORT
// or LC_ALL could change what it does, and runs in a directory that the server's account can read.
func (pg *PG) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(pg.bin, name), args...)
	cmd.Env = append([]string{"PATH=/usr/bin:/bin", "LC_ALL=C", "TZ=UTC"}, pg.env...)
	cmd.Dir = pg.DataDir()
	return cmd
}

// DSN returns the connection string of the database, for the superuser postgres.
func (pg *PG) DSN(database string) string {
	user := url.User("postgres")
	if pg.password != "" {
		user = url.UserPassword("postgres", pg.password)
	}
	dsn := url.URL{
		Scheme:   "postgres",
		User:     user,
		Host:     pg.port.addr(),
		Path:     database,
		RawQuery: "sslmode=disable",
	}
	return dsn.String()
}

// Port returns the TCP port of the server. It stays the same over restarts.
func (pg *PG) Port() int { return pg.port.number }

// DataDir returns the data directory. It belongs to the server's account, which is another one if this process is root.
func (pg *PG) DataDir() string { return pg.scratch.path("data") }

// PID returns the process ID of the server that was started last.
func (pg *PG) PID() int { return pg.process.cmd.Process.Pid }

// Keep has later processes leave the data alone when this one has ended without [PG.Close]. It returns the command that
// starts the server again.
func (pg *PG) Keep() (restart string, err error) {
	return filepath.Join(pg.bin, "pg_ctl") + " start -D " + pg.DataDir(), os.Remove(pg.scratch.path("lock"))
}

// Log returns the end of the server's log, at most 8 KiB, for the output of a test that fails.
func (pg *PG) Log() string { return pg.scratch.logTail() }

// LogFile returns the path of the server's whole log.
func (pg *PG) LogFile() string { return pg.scratch.path("server.log") }

// Start starts the server on its data directory and port and returns when it accepts connections, after crash
// recovery if need be. It fails if the server is running.
func (pg *PG) Start(ctx context.Context) error {
	if pg.process.running() {
		return fmt.Errorf("start postgres %s: it is running (process %d)", pg.version, pg.process.cmd.Process.Pid)
	}
	log, err := pg.scratch.openLog()
	if err != nil {
		return fmt.Errorf("start postgres %s: %w", pg.version, err)
	}
	defer log.Close() //nolint:errcheck // the server has its own handle
	postgres := pg.command("postgres", "-D", pg.DataDir())
	postgres.Stdout, postgres.Stderr = log, log
	// SIGQUIT is the immediate shutdown, which also ends all children.
	pg.process, err = startProcess(postgres, pg.account, syscall.SIGQUIT)
	if err != nil {
		return fmt.Errorf("start postgres %s: %w", pg.version, err)
	}
	ready := func(ctx context.Context) error {
		_, err := pg.queryValue(ctx, "SELECT version()")
		return err
	}
	if err := pg.process.awaitReady(ctx, ready); err != nil {
		return errors.Join(fmt.Errorf("start postgres %s: %w; its log ends with:\n%s", pg.version, err, pg.Log()), pg.Kill())
	}
	return nil
}

// queryValue runs the query on a new connection and returns the one text value of its result.
func (pg *PG) queryValue(ctx context.Context, query string) (string, error) {
	conn, err := pgx.Connect(ctx, pg.DSN("postgres"))
	if err != nil {
		return "", err
	}
	defer conn.Close(ctx) //nolint:errcheck // the answer is there, or the error
	var value string
	err = conn.QueryRow(ctx, query).Scan(&value)
	return value, err
}

// Stop shuts the server down and returns when all its processes have ended: "fast" ends the sessions, after the
// walsenders have sent all WAL; "smart" waits for the sessions to end; "immediate" ends at once, and the next start
// begins with crash recovery. It fails if the server still runs after a minute, and does nothing if it does not run.
func (pg *PG) Stop(mode string) error {
	signals := map[string]syscall.Signal{"fast": syscall.SIGINT, "smart": syscall.SIGTERM, "immediate": syscall.SIGQUIT}
	signal, ok := signals[mode]
	if !ok {
		return fmt.Errorf(`stop postgres %s: unknown mode %q, want "fast", "smart" or "immediate"`, pg.version, mode)
	}
	if !pg.process.running() {
		return nil
	}
	err := pg.process.stop(signal)
	if err == nil {
		err = pg.process.err
	}
	if err != nil {
		return fmt.Errorf("stop postgres %s (%s): %w; its log ends with:\n%s", pg.version, mode, err, pg.Log())
	}
	return nil
}

// Kill ends all processes of the server with SIGKILL and returns when they are gone. The next start begins with crash
// recovery. It does nothing if the server does not run.
func (pg *PG) Kill() error {
	if err := pg.process.kill(); err != nil {
		return fmt.Errorf("kill postgres %s: %w", pg.version, err)
	}
	return nil
}

// Restart shuts the server down fast and starts it again.
func (pg *PG) Restart(ctx context.Context) error {
	if err := pg.Stop("fast"); err != nil {
		return err
	}
	return pg.Start(ctx)
}

// Close ends the server at once and removes everything it has written. The PG cannot be used any more.
func (pg *PG) Close() error {
	var err error
	if stopErr := pg.Stop("immediate"); stopErr != nil {
		err = errors.Join(stopErr, pg.Kill())
	}
	return errors.Join(err, pg.removeSharedMemory(), pg.scratch.remove(), pg.port.release())
}

// removeSharedMemory removes the System V shared memory that a killed server has left, and that only its next start
// would remove. postmaster.pid, which is then still there, has "key id" of it in line 7.
func (pg *PG) removeSharedMemory() error {
	content, err := os.ReadFile(filepath.Join(pg.DataDir(), "postmaster.pid"))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	lines := strings.Split(string(content), "\n")
	if len(lines) < 7 {
		return nil // killed before it had any
	}
	fields := strings.Fields(lines[6])
	if len(fields) != 2 {
		return nil
	}
	ctx, cancel := shutdownContext()
	defer cancel()
	// A command of its own, because the memory belongs to the server's account.
	ipcrm := exec.Command("ipcrm", "--shmem-id", fields[1])
	ipcrm.Dir = pg.DataDir()
	if output, err := runCommand(ctx, ipcrm, pg.account); err != nil {
		return fmt.Errorf("remove the shared memory of postgres %s: %w\n%s", pg.version, err, output)
	}
	return nil
}
