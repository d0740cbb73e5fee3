package catchup

import (
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// The sizes are the defaults divided by 64, so the backlog stands for a million events.
func TestABurstIsNotScoutedInVain(t *testing.T) {
	t.Parallel()
	l := newLab(t, newest, map[string]string{"temp_file_limit": "8MB"}, "catch_up: auto, catch_up_after: 2MiB", toFile)
	number := func(sql string, args ...any) int {
		n, err := strconv.Atoi(l.Query(sql, args...))
		l.Check(err)
		return n
	}
	writer := number("SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'") // it logs the restart points
	l.Check(syscall.Kill(writer, syscall.SIGSTOP))
	defer func() { l.Check(syscall.Kill(writer, syscall.SIGCONT)) }()
	start := l.end()
	var burst strings.Builder
	for range 80 {
		burst.WriteString("BEGIN;" + l.insert(100, 800) + "COMMIT;")
	}
	l.Exec(burst.String())
	backlog := number("SELECT pg_current_wal_lsn() - $1::pg_lsn", start)
	l.Do(0, "run --until-lsn "+l.end(), "restart_lsn stays behind")
	site.Await(t, "the scouts to end, and report what they have read", func() error {
		if n := number("SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'walferry%'"); n > 0 {
			return fmt.Errorf("%d sessions are left", n)
		}
		return nil
	})
	read := number("SELECT sum(read_bytes) FROM pg_stat_io WHERE object = 'wal' AND backend_type = 'client backend'")
	t.Logf("beside the stream, Postgres has read %d bytes of a backlog of %d", read, backlog)
	if got := strings.Count(l.published(), "\n"); read == 0 || read > backlog/3 || got != l.seq {
		t.Errorf("got %d of %d events; want all, and at most a third of the backlog read twice", got, l.seq)
	}
}
