package deadends

import (
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const moveCommand = "walferry init --backfill --accept-gap"

// move copies the database to another cluster, and puts its DSN in the configuration. With a webhook or SQS, the copy has the state too.
func (s *shop) move() {
	pg := site.Postgres(s.T, servers.PostgresOptions{})
	oldDSN := s.DSN
	s.DSN = pg.DSN("postgres")
	s.Exec("CREATE DATABASE " + s.Name)

	s.DSN = pg.DSN(s.Name)
	s.Check(servers.CopyDatabase(s.T.Context(), oldDSN, s.DSN))
	replaceInFile(s.Site, oldDSN, s.DSN)
}

// expectMoveAdvice checks that no command takes another cluster for a move by itself, and that each names the one that does.
func (s *shop) expectMoveAdvice() {
	s.T.Helper()
	next := s.askStatus()
	if next.Action == "" || !strings.HasPrefix(strings.Join(next.Command, " "), moveCommand) {
		s.T.Errorf("got the step %+v, want a person's decision and %s", next, moveCommand)
	}

	before := s.unsent()
	for _, line := range []string{"run", "run --recover", "repair --yes", "status"} {
		p := s.Start(strings.Fields(line)...)
		code := p.Wait()
		if code == 0 || !strings.Contains(p.Output(), moveCommand) {
			s.T.Errorf("%s has exit code %d, want a refusal that names %s:\n%s", line, code, moveCommand, p.Output())
		}
	}
	if after := s.unsent(); !slices.Equal(before, after) {
		s.T.Errorf("after the refusals, %s are missing, want %s", after, before)
	}
}

func TestTheDatabaseHasMovedToAnotherCluster(t *testing.T) {
	t.Parallel()
	for _, c := range chosenCells(switched) {
		if polls(c) {
			continue
		}

		for adviser, asksStatus := range map[string]bool{"run": false, "status": true} {
			t.Run(c.String()+"/by the advice of "+adviser, func(t *testing.T) {
				t.Parallel()
				s := newShop(t, c)
				s.write(1)
				s.move()
				s.write(2)

				if !asksStatus { // the other case has no stop on record
					s.expectMoveAdvice()
				}
				o := &operator{shop: s, asksStatus: asksStatus}
				o.follow()
				if len(o.done) != 1 {
					t.Errorf("it took the commands %q, want one", o.done)
				}
			})
		}
	}
}
