package services

import (
	"errors"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// billing is the consumer of docs/guides/go.md. Its role, group and topic have the name of the stream.
type billing struct {
	*database
	events *stream
	binary string
}

// newBilling builds the program, with changes in pairs of an old and a new text.
func newBilling(t *testing.T, changes ...string) *billing {
	b := &billing{newDatabase(t, newest, ""), newStream(t, 1), filepath.Join(t.TempDir(), "billing")}
	b.exec(box.Schema())
	b.exec("CREATE TABLE invoices (order_id text, isolation text DEFAULT current_setting('transaction_isolation'))")
	b.exec("CREATE ROLE " + b.name + " LOGIN IN ROLE pg_read_all_data, pg_write_all_data")
	changes = append(changes, "billing", b.events.name, "outbox.event.order", b.events.name)
	program := strings.NewReplacer(changes...).Replace(sagaManual(t, "docs/guides/go.md", "go")[1])
	must(t, os.WriteFile(b.binary+".go", []byte(program), 0o600))
	if output, err := exec.CommandContext(t.Context(), "go", "build", "-o", b.binary, b.binary+".go").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return b
}

func (b *billing) start() *exec.Cmd {
	brokers, _ := kafka()
	cmd := exec.CommandContext(b.t.Context(), b.binary)
	cmd.Env = []string{"KAFKA=" + brokers, "DSN=" + changed(b.t, b.dsn, func(u *url.URL) { u.User = url.User(b.name) })}
	cmd.Stderr = b.t.Output()
	must(b.t, cmd.Start())
	b.t.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
	return cmd
}

// The program gets an event twice, writes one invoice, and stops at SIGTERM.
func TestConsumeProgramOfTheDocs(t *testing.T) {
	b := newBilling(t)
	b.exec("ALTER ROLE " + b.name + " SET default_transaction_isolation = 'serializable'")
	b.events.send("42", "1", nil)
	b.events.send("42", "1", nil)
	cmd := b.start()
	b.events.awaitCommit(b.events.name, 2)
	must(t, errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait()))
	equal(t, "invoices", b.query("SELECT string_agg(order_id || ' ' || isolation, ', ') FROM invoices"), "42 serializable")
}

// Each invoice moves a cent between two rows. A member freezes while all of its handlers wait for these rows.
func TestTheLocksOfAFrozenMemberEnd(t *testing.T) {
	t.Parallel()
	t.Run("by Config.Timeout", func(t *testing.T) {
		t.Parallel()
		freezeAndTakeOver(t, newBilling(t))
	})
	t.Run("by the limits of the role", func(t *testing.T) {
		t.Parallel()
		b := newBilling(t, "10 * time.Second", "0 * time.Second")
		for _, block := range sagaManual(t, "docs/guides/consume.md", "sql") {
			if strings.HasPrefix(block, "ALTER ROLE") {
				b.exec(regexp.MustCompile(`\bbilling\b`).ReplaceAllString(block, b.name))
			}
		}
		freezeAndTakeOver(t, b)
	})
}

func freezeAndTakeOver(t *testing.T, b *billing) {
	const events = 100
	b.exec(`CREATE TABLE accounts (id text, cents int); INSERT INTO accounts VALUES ('ann', 100), ('shop', 0);
		CREATE FUNCTION pay() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			UPDATE accounts SET cents = cents - 1 WHERE id = 'ann';
			UPDATE accounts SET cents = cents + 1 WHERE id = 'shop';
			RETURN NULL;
		END $$;
		CREATE TRIGGER pay AFTER INSERT ON invoices FOR EACH ROW EXECUTE FUNCTION pay()`)
	for i := range events {
		b.events.send(strconv.Itoa(i%40), strconv.Itoa(i), nil)
	}
	blocker := connect(t, b.dsn)
	_, err := blocker.Exec(t.Context(), "BEGIN; SELECT FROM accounts FOR UPDATE")
	must(t, err)
	frozen := b.start()
	eventually(t, "all handlers wait", func() bool {
		return b.query("SELECT count(*)::text FROM pg_stat_activity WHERE usename = $1 AND wait_event_type = 'Lock'", b.name) == "16"
	})
	must(t, frozen.Process.Signal(syscall.SIGSTOP))
	must(t, blocker.Close(t.Context()))

	began := time.Now()
	b.start()
	b.events.awaitCommit(b.events.name, events)
	t.Logf("all events were handled after %s", time.Since(began).Round(time.Second))

	must(t, errors.Join(frozen.Process.Signal(syscall.SIGCONT), frozen.Process.Signal(syscall.SIGTERM)))
	_ = frozen.Wait() // it may report that it has lost its partition
	const result = "SELECT string_agg(id || ' ' || cents, ', ' ORDER BY id) || ', ' || (SELECT count(*) FROM invoices) FROM accounts"
	equal(t, "accounts and invoices", b.query(result), "ann 0, shop 100, 100")
}
