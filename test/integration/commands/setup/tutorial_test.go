package setup

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var manual = repo.Path("docs/")

// steps matches what a page tells its reader to do.
var steps = regexp.MustCompile("(?s)```(\\w+)\n(.*?)```|Press Ctrl-C")

// The tutorial is followed step by step, in a terminal. Before its last section, the commands that the topics show with their output run too.
func TestTutorial(t *testing.T) {
	for _, columns := range []int{80, 100} {
		t.Run(fmt.Sprint(columns, " columns"), func(t *testing.T) { followTutorial(newReader(t), columns) })
	}
}

func followTutorial(r *reader, columns int) {
	inTerminal := func(command, want string) { r.expectOnScreen(columns, command, want) }
	lessons, cleanUp, _ := strings.Cut(r.read(manual+"tutorial/first-events.md"), "\n## Clean up\n")
	r.follow(steps, lessons, inTerminal)
	_, _ = r.onScreen(columns, "walferry doctor")                             // only its layout is checked here
	r.expect("walferry status", "shop: flowing\n...\nrestart_lsn ...\n...\n") // a pipe gets all rows
	r.expect("walferry replay --key 42 --to stdout", "...\n1 to standard output, not to outbox.event.order\n...\n")

	paths, err := filepath.Glob(manual + "guides/*.md")
	r.check(err)
	guides := ""
	for _, path := range paths {
		if !slices.Contains(mainPath, filepath.Base(path)) {
			guides += r.read(path)
		}
	}
	r.follow(regexp.MustCompile("(?s)```(console)\n(.*?)```"), guides, r.expect)
	r.follow(steps, cleanUp, inTerminal)
}

// reader does what the manual says, in a directory and on servers of its own.
type reader struct {
	*testing.T
	dir    string
	env    []string
	db     *pgx.Conn
	kafka  *servers.Broker
	bridge *site.Process // in the second terminal
}

func newReader(t *testing.T) *reader {
	return newReaderOn(t, site.Postgres(t, servers.PostgresOptions{}), servers.KafkaOptions{})
}

func newReaderOn(t *testing.T, pg *servers.PG, options servers.KafkaOptions) *reader {
	r := &reader{T: t, dir: t.TempDir()}
	kafka, err := servers.Kafka(t.Context(), options)
	r.check(err)
	t.Cleanup(func() { _ = kafka.Close() })
	r.kafka = kafka
	site.On(t, pg).Exec("CREATE DATABASE shop")
	r.db, err = pgx.Connect(t.Context(), pg.DSN("shop"))
	r.check(err)
	t.Cleanup(func() { _ = r.db.Close(t.Context()) })
	r.env = []string{"PATH=" + pathWithWalferry(t), "DSN=" + pg.DSN("shop"), "KAFKA=" + kafka.Addr(), "WALFERRY_ADMIN_LISTEN=" + servers.HeldAddr(t)}
	return r
}

// pathWithWalferry returns a PATH that begins with the binary under test.
func pathWithWalferry(t *testing.T) string {
	t.Helper()
	bin := t.TempDir()
	if err := os.Symlink(site.Binary(t), filepath.Join(bin, "walferry")); err != nil {
		t.Fatal(err)
	}
	return bin + string(os.PathListSeparator) + os.Getenv("PATH")
}

func (r *reader) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *reader) read(path string) string {
	text, err := os.ReadFile(path)
	r.check(err)
	return string(text)
}

func (r *reader) shell(command string) *exec.Cmd {
	cmd := exec.Command("bash", "-c", command)
	cmd.Dir, cmd.Env = r.dir, r.env
	return cmd
}

// run runs commands, each of which must succeed.
func (r *reader) run(script string) {
	r.Helper()
	site.Launch(r.T, r.shell("set -e\n"+script), io.Discard).Exit(0)
}

// section returns the text of a page under a heading.
func (r *reader) section(page, heading string) string {
	r.Helper()
	_, text, found := strings.Cut(page, "\n## "+heading+"\n")
	if !found {
		r.Fatalf("found no section %q", heading)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// blocks returns the blocks of code in a language. Their number is checked, so that a new one is not left untested.
func (r *reader) blocks(text, language string, want int) (code []string) {
	r.Helper()
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(text, -1) {
		code = append(code, match[1])
	}
	if len(code) != want {
		r.Fatalf("got %d blocks of %s, want %d, in:\n%s", len(code), language, want, text)
	}
	return code
}

func (r *reader) follow(steps *regexp.Regexp, text string, expect func(command, want string)) {
	found := steps.FindAllStringSubmatch(text, -1)
	if len(found) == 0 {
		r.Fatal("found no steps: does the test still look in the right places?")
	}
	for _, step := range found {
		switch language, code := step[1], step[2]; {
		case language == "console":
			for _, exchange := range strings.Split("\n"+code, "\n$ ")[1:] {
				command, want, _ := strings.Cut(exchange, "\n")
				expect(command, want)
			}
		case language == "sql":
			for statement := range strings.SplitSeq(code, ";\n") { // each in a transaction of its own, as in psql
				_, err := r.db.Exec(r.Context(), statement)
				r.check(err)
			}
		case strings.HasPrefix(code, "walferry run"):
			r.start(code)
		case step[0] == "Press Ctrl-C":
			r.stop()
		case !strings.HasPrefix(code, "export DSN="):
			r.Fatalf("cannot follow %s", step[0])
		}
	}
}

// start starts the bridge in the second terminal.
func (r *reader) start(command string) {
	r.bridge = site.Launch(r.T, r.shell("exec "+command), io.Discard)
}

func (r *reader) stop() {
	r.bridge.Stop()
	r.awaitFreeSlots()
}

func (r *reader) awaitFreeSlots() {
	site.Await(r.T, "the end of the walsender", func() error {
		return r.db.QueryRow(r.Context(), "SELECT WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE active)").Scan()
	})
}

// expect runs a command, and compares its output in a pipe.
func (r *reader) expect(command, want string) {
	r.compare(command, want, shows, func() (string, error) {
		output, err := r.shell(command).CombinedOutput()
		return string(output), err
	})
}

// compare checks the output of run. A test is faster than a person, so a command that only looks may be repeated.
func (r *reader) compare(command, want string, same func(want, output string) bool, run func() (string, error)) {
	onlyLooks := regexp.MustCompile(`^walferry (status|find|dlq show|doctor|audit)|--dry-run`).MatchString(command)
	if strings.HasPrefix(command, "walferry replay") && r.bridge != nil && !r.bridge.Ended() {
		r.awaitConfirmed()
	}
	site.Await(r.T, command, func() error {
		output, err := run()
		if err == nil && same(want, output) {
			return nil
		}
		if !onlyLooks {
			r.Fatalf("%s: got %v and\n%s\nwant\n%s", command, err, output, want)
		}
		// With digits, each attempt would count as progress.
		return fmt.Errorf("got\n%s\nwant\n%s", regexp.MustCompile(`[0-9]+`).ReplaceAllString(masked(output), "N"), want)
	})
}

// awaitConfirmed waits until the bridge has confirmed the present WAL. A replay ends there, which is a second after the event was published.
func (r *reader) awaitConfirmed() {
	var now string
	r.check(r.db.QueryRow(r.Context(), "SELECT pg_current_wal_lsn()::text").Scan(&now))
	site.Await(r.T, "the confirmation", func() error {
		const confirmed = "SELECT FROM pg_replication_slots WHERE database = current_database() AND active AND confirmed_flush_lsn >= $1::pg_lsn"
		return r.db.QueryRow(r.Context(), confirmed, now).Scan()
	})
}

// varying matches ids, positions, LSNs, times, ports and pids.
var varying = regexp.MustCompile(`[0-9a-f-]{36}|(\d{19}/\d+/)?[0-9A-F]+/[0-9A-F]{6,}|(\d{4}-\d\d-\d\d[ T])?\d\d:\d\d[\d:.]*|127\.0\.0\.1:\d+|pid \d+`)

// masked hides what differs between runs, and the alignment of columns.
func masked(output string) (lines string) {
	for line := range strings.Lines(varying.ReplaceAllString(output, "#")) {
		lines += strings.Join(strings.Fields(line), " ") + "\n"
	}
	return lines
}

// shows reports whether an output is what the manual has. There, ... stands for any lines, or for a part of one.
func shows(want, output string) bool {
	pattern := ""
	for line := range strings.Lines(masked(want)) {
		if line == "...\n" {
			pattern += `(?:.*\n)*`
		} else {
			pattern += strings.ReplaceAll(regexp.QuoteMeta(line), `\.\.\.`, ".*")
		}
	}
	return regexp.MustCompile("^" + pattern + "$").MatchString(masked(output))
}
