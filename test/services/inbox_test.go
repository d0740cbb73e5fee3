package services

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/inbox"
)

// box is the inbox of each test's database.
var box inbox.Inbox

// newInbox creates the inbox, and a table of effects, in which an event that is handled twice is there twice.
func newInbox(t testing.TB, db *database) *pgxpool.Pool {
	t.Helper()
	db.exec(box.Schema())
	db.exec(box.Schema()) // does nothing
	db.exec("CREATE TABLE effects (consumer text, id text)")
	pool, err := pgxpool.New(t.Context(), db.dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}

const effect = "INSERT INTO effects VALUES ($1, $2)"

// work is what a consumer does with an event.
func work(t testing.TB, consumer, id string) func(pgx.Tx) error {
	return effectOf(t.Context(), consumer, id)
}

func effectOf(ctx context.Context, consumer, id string) func(pgx.Tx) error {
	return func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, effect, consumer, id)
		return err
	}
}

// handle fails unless the event is new as expected.
func handle(t *testing.T, db inbox.Beginner, consumer, id string, want bool) {
	t.Helper()
	fresh, err := box.Handle(t.Context(), db, consumer, id, work(t, consumer, id))
	if err != nil || fresh != want {
		t.Errorf("%s handled %s: new %v, %v; want %v", consumer, id, fresh, err, want)
	}
}

// once fails unless these events, and no others, have taken effect once, and are remembered.
func (db *database) once(ids ...string) {
	db.t.Helper()
	slices.Sort(ids)
	for _, table := range []string{"effects", "inbox"} {
		got := db.query("SELECT coalesce(string_agg(id, ' ' ORDER BY id COLLATE \"C\"), '') FROM " + table)
		if want := strings.Join(ids, " "); got != want {
			db.t.Errorf("%s has %q, want %q", table, got, want)
		}
	}
}

// Whichever driver and protocol, an event is handled once.
func TestHandle(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		pool := newInbox(t, db)
		handle(t, pool, "billing", "1", true)
		for _, mode := range []pgx.QueryExecMode{
			pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
		} {
			cfg := db.conn.Config()
			cfg.DefaultQueryExecMode = mode
			conn, err := pgx.ConnectConfig(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			handle(t, conn, "billing", "1", false)
			handle(t, conn, "billing", mode.String(), true)
			odd := fmt.Sprintf(`{"%d\' é`, mode)
			n, err := box.HandleBatch(t.Context(), conn, "billing", []string{"1", odd, mode.String(), odd}, func(tx pgx.Tx, fresh []int) error {
				if !slices.Equal(fresh, []int{1}) {
					t.Errorf("%s: new are %v", mode, fresh)
				}
				return nil
			})
			if err != nil || n != 1 {
				t.Errorf("%s: %d new, %v", mode, n, err)
			}
			handle(t, conn, "billing", odd, false)
			conn.Close(t.Context())
		}
		for _, driver := range []string{"pgx", "postgres"} {
			std, err := sql.Open(driver, db.dsn)
			if err != nil {
				t.Fatal(err)
			}
			defer std.Close()
			for _, want := range []bool{true, false} {
				fresh, err := box.HandleSQL(t.Context(), std, "billing", driver, func(tx *sql.Tx) error {
					_, err := tx.Exec(effect, "billing", driver)
					return err
				})
				if err != nil || fresh != want {
					t.Errorf("database/sql with %s: new %v, %v", driver, fresh, err)
				}
			}
			db.exec("UPDATE inbox SET handled_at = now() - interval '2 days' WHERE id = $1", driver)
			if n, err := box.MaintainSQL(t.Context(), std, day); n != 1 || err != nil {
				t.Errorf("database/sql with %s: removed %d, %v", driver, n, err)
			}
		}
		if got := db.query("SELECT count(*) || ' ' || count(DISTINCT id) FROM effects"); got != "8 8" {
			t.Errorf("%s effects and IDs, want 8 8", got)
		}
	})
}

// The connection breaks at any point. The event takes effect once, and what fn did elsewhere comes again with the same ID.
func TestBrokenAtEachStep(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		pool := newInbox(t, db)
		payments := 0
		for _, breaks := range []string{"before the work", "after the work"} {
			_, err := box.Handle(t.Context(), pool, "billing", breaks, func(tx pgx.Tx) error {
				payments++
				if breaks == "after the work" {
					if err := work(t, "billing", breaks)(tx); err != nil {
						return err
					}
				}
				db.exec("SELECT pg_terminate_backend($1, 10000)", tx.Conn().PgConn().PID())
				return work(t, "billing", breaks)(tx)
			})
			if err == nil {
				t.Errorf("broken %s: no error", breaks)
			}
			handle(t, pool, "billing", breaks, true)
		}
		cfg := db.conn.Config()
		cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
			return &deaf{Conn: conn}, err
		}
		broken, err := pgx.ConnectConfig(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		if fresh, err := box.Handle(t.Context(), broken, "billing", "at COMMIT", work(t, "billing", "at COMMIT")); err == nil || fresh {
			t.Error("the COMMIT was answered")
		}
		handle(t, pool, "billing", "at COMMIT", false) // it was committed
		db.once("before the work", "after the work", "at COMMIT")
		if payments != 2 {
			t.Errorf("%d payments", payments)
		}
	})
}

// An event that failed is not remembered, so that it takes effect when it comes again, also from a dead letter.
func TestOnlyWhatTookEffectIsRemembered(t *testing.T) {
	db := newDatabase(t, newest, "")
	pool := newInbox(t, db)
	failure := errors.New("no such customer")
	fails := func(tx pgx.Tx) error { return errors.Join(work(t, "billing", "1")(tx), failure) }
	for range 2 {
		if fresh, err := box.Handle(t.Context(), pool, "billing", "1", fails); fresh || !errors.Is(err, failure) {
			t.Errorf("new %v, %v", fresh, err)
		}
	}
	swallows := func(tx pgx.Tx) error {
		_, _ = tx.Exec(t.Context(), "SELECT 1 / 0")
		return nil
	}
	if fresh, err := box.Handle(t.Context(), pool, "billing", "1", swallows); fresh || err == nil {
		t.Errorf("fn hid an error of Postgres: new %v, %v", fresh, err)
	}
	func() {
		defer func() { _ = recover() }()
		_, _ = box.Handle(t.Context(), pool, "billing", "1", func(pgx.Tx) error { panic("a bug") })
	}()
	db.once()
	handle(t, pool, "billing", "1", true)
	handle(t, pool, "billing", "1", false)
	db.once("1")
}

// A duplicate is no error of Postgres, which would end the transaction.
func TestADuplicateLeavesTheTransactionWhole(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		newInbox(t, db)
		err := pgx.BeginFunc(t.Context(), db.conn, func(tx pgx.Tx) error {
			for _, want := range []bool{false, true, true} {
				if seen, err := box.Seen(t.Context(), tx, "billing", "1"); err != nil || seen != want {
					t.Errorf("seen %v, %v; want %v", seen, err, want)
				}
			}
			return work(t, "billing", "1")(tx)
		})
		if err != nil {
			t.Fatal(err)
		}
		db.once("1")
	})
}

// A duplicate waits for the transaction that handles the event. Neither the end of the context nor lock_timeout makes it a duplicate or
// a new event.
func TestADuplicateWaits(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		pool := newInbox(t, db)
		for _, end := range []string{"COMMIT", "ROLLBACK"} {
			owner := connect(t, db.dsn)
			tx, err := owner.Begin(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := box.Seen(t.Context(), tx, "billing", end); err != nil {
				t.Fatal(err)
			}
			if err := work(t, "billing", end)(tx); err != nil {
				t.Fatal(err)
			}
			impatient := connect(t, changed(t, db.dsn, func(u *url.URL) {
				query := u.Query()
				query.Set("lock_timeout", "50ms")
				u.RawQuery = query.Encode()
			}))
			if fresh, err := box.Handle(t.Context(), impatient, "billing", end, work(t, "billing", end)); fresh || err == nil {
				t.Errorf("after lock_timeout: new %v, %v", fresh, err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			if fresh, err := box.Handle(ctx, pool, "billing", end, work(t, "billing", end)); fresh || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("after the context: new %v, %v", fresh, err)
			}
			cancel()
			done := make(chan struct{})
			go func() {
				defer close(done)
				handle(t, pool, "billing", end, end == "ROLLBACK")
			}()
			db.waitFor("SELECT (count(*) = 1)::text FROM pg_locks WHERE NOT granted AND locktype = 'transactionid'")
			if _, err := owner.Exec(t.Context(), end); err != nil {
				t.Fatal(err)
			}
			<-done
		}
		db.once("COMMIT", "ROLLBACK")
	})
}

// A consumer freezes in its transaction. Its successor waits until Postgres ends the idle transaction, and handles the event. When the
// first one wakes up, it cannot commit.
func TestTheOwnerFreezes(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		pool := newInbox(t, db)
		owner := connect(t, db.dsn)
		fresh, err := box.Handle(t.Context(), owner, "billing", "1", func(tx pgx.Tx) error {
			if err := work(t, "billing", "1")(tx); err != nil {
				return err
			}
			if _, err := tx.Exec(t.Context(), "SET LOCAL idle_in_transaction_session_timeout = '300ms'"); err != nil { // not before the work is done
				return err
			}
			handle(t, pool, "billing", "1", true) // meanwhile tx is idle
			return nil
		})
		if fresh || err == nil {
			t.Errorf("the frozen consumer: new %v, %v", fresh, err)
		}
		db.once("1")
	})
}

// waitFor waits until the query returns true.
func (db *database) waitFor(query string) {
	db.t.Helper()
	for deadline := time.Now().Add(patience); db.query(query) != "true"; <-time.After(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			db.t.Fatalf("it is still false: %s", query)
		}
	}
}

// At each isolation level, many consumers get the same events at the same time. Serialization failures start again.
func TestInboxIsolation(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		newInbox(t, db)
		db.exec("CREATE TABLE total (n int); INSERT INTO total VALUES (0)")
		for _, level := range []string{"read committed", "repeatable read", "serializable"} {
			db.exec("TRUNCATE effects, inbox; UPDATE total SET n = 0")
			cfg, err := pgxpool.ParseConfig(db.dsn)
			if err != nil {
				t.Fatal(err)
			}
			cfg.ConnConfig.RuntimeParams["default_transaction_isolation"] = level
			cfg.MaxConns = 4
			pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			var ids []string
			var wg sync.WaitGroup
			var fresh, runs atomic.Int32
			for i := range 20 {
				id := fmt.Sprint(i)
				ids = append(ids, id)
				for range 4 {
					wg.Go(func() {
						first, err := box.Handle(t.Context(), pool, "billing", id, func(tx pgx.Tx) error {
							runs.Add(1)
							var n int
							if err := tx.QueryRow(t.Context(), "SELECT n FROM total").Scan(&n); err != nil {
								return err
							}
							if _, err := tx.Exec(t.Context(), "UPDATE total SET n = n + 1"); err != nil {
								return fmt.Errorf("count: %w", err)
							}
							return work(t, "billing", id)(tx)
						})
						if err != nil {
							t.Errorf("%s: %v", level, err)
						}
						if first {
							fresh.Add(1)
						}
					})
				}
			}
			wg.Wait()
			pool.Close()
			db.once(ids...)
			if n := db.query("SELECT n::text FROM total"); n != "20" || fresh.Load() != 20 {
				t.Errorf("%s: counted %s, new %d, want 20", level, n, fresh.Load())
			}
			t.Logf("%s: fn ran %d times for 20 events", level, runs.Load())
		}
	})
}

// The examples of the package run on a real server.
func TestInboxExamples(t *testing.T) {
	db := newDatabase(t, newest, "")
	db.exec(box.Schema())
	db.exec("CREATE TABLE invoices (order_id bigint, total numeric)")
	cmd := exec.CommandContext(t.Context(), "go", "test", "-count=1", "-v", "-run", "^Example", ".")
	cmd.Dir = filepath.Join("..", "..", "inbox")
	cmd.Env = append(os.Environ(), "WALFERRY_TEST_EXAMPLES=1", "DSN="+db.dsn)
	output, err := cmd.CombinedOutput()
	if n := strings.Count(string(output), "--- PASS: Example"); err != nil || n < 5 {
		t.Errorf("%d examples ran: %v\n%s", n, err, output)
	}
}

// Two events that lock the same rows in another order: Postgres ends one transaction, which starts again.
func TestDeadlocksStartAgain(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		newInbox(t, db)
		db.exec("CREATE TABLE stock AS SELECT item, 0 AS n FROM generate_series(0, 1) AS item")
		var wg, locked sync.WaitGroup
		locked.Add(2)
		for i := range 2 {
			cfg := db.conn.Config()
			cfg.RuntimeParams["deadlock_timeout"] = "50ms"
			conn, err := pgx.ConnectConfig(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close(context.Background())
			var first sync.Once
			wg.Go(func() {
				_, err := box.Handle(t.Context(), conn, "stock", fmt.Sprint(i), func(tx pgx.Tx) error {
					for _, item := range []int{i, 1 - i} {
						if _, err := tx.Exec(t.Context(), "UPDATE stock SET n = n + 1 WHERE item = $1", item); err != nil {
							return err
						}
						first.Do(func() { locked.Done(); locked.Wait() })
					}
					return work(t, "stock", fmt.Sprint(i))(tx)
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		db.once("0", "1")
		if n := db.query("SELECT sum(n)::text FROM stock"); n != "4" {
			t.Errorf("%s changes of the stock, want 4", n)
		}
	})
}

// The SQL of docs/guides/consume.md, for other languages, shares the table with the package.
func TestInboxInSQL(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("..", "..", "docs", "guides", "consume.md"))
	if err != nil {
		t.Fatal(err)
	}
	statements := regexp.MustCompile("(?s)```sql\n(.*?)```").FindAllStringSubmatch(string(text), -1)
	if len(statements) != 4 {
		t.Fatalf("%d statements, want CREATE TABLE, INSERT, DELETE and ALTER ROLE", len(statements))
	}
	onPostgres(t, func(t *testing.T, db *database) {
		run := func(statement int, want int64, args ...any) {
			t.Helper()
			tag, err := db.conn.Exec(t.Context(), statements[statement][1], args...)
			if err != nil || tag.RowsAffected() != want {
				t.Errorf("%s: %d rows, %v; want %d", statements[statement][1], tag.RowsAffected(), err, want)
			}
		}
		run(0, 0)
		pool := newInbox(t, db)
		run(1, 1, "billing", "1")
		run(1, 0, "billing", "1")
		handle(t, pool, "billing", "1", false)
		handle(t, pool, "billing", "2", true)
		run(1, 0, "billing", "2")
		db.exec("UPDATE inbox SET handled_at = now() - interval '14 days'") // Kafka may still have these events
		run(2, 0)
		db.exec("UPDATE inbox SET handled_at = now() - interval '31 days' WHERE id = '1'")
		run(2, 1)
		run(2, 0)
	})
}

// A transaction cannot be given to Handle, which would commit it or start it again.
func TestHandleOwnsItsTransaction(t *testing.T) {
	beginner := reflect.TypeFor[inbox.Beginner]()
	if !reflect.TypeFor[*pgxpool.Pool]().Implements(beginner) || reflect.TypeFor[pgx.Tx]().Implements(beginner) {
		t.Error("Handle takes a transaction, or no pool")
	}
}
