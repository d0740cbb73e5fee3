package walsender

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/walferry/walferry/internal/event"
)

// Copies describes what a server offers to a catch-up: temporary copies of the slot, which SQL advances and decodes. The rules are those
// that package catchup lists as its traps. The model has no open transactions, page headers or standbys.
type Copies struct {
	Slots     int // max_replication_slots
	TempLimit int // temp_file_limit, in bytes
	// OnRange is called when a copy has decoded up to end, before the first row is sent. It runs on the goroutine of the session, and may
	// let time pass. application is the client's application_name. If it returns false, the call fails.
	OnRange func(application string, end event.LSN) bool
}

// slotCopy is the temporary slot of a session. The server's lock guards it.
type slotCopy struct {
	name               string
	restart, confirmed event.LSN
}

// LogRestartPoint writes a record of running transactions, as Postgres does every 15 s. The result is the new end of the WAL.
func (s *Server) LogRestartPoint() event.LSN {
	s.mu.Lock()
	defer s.mu.Unlock()
	start, end := s.write(0)
	s.restartPoints = append(s.restartPoints, start)
	s.cond.Broadcast()
	return end
}

// RestartLSN returns the slot's restart_lsn. It follows only what is confirmed, and was also read with the slot.
func (s *Server) RestartLSN() event.LSN {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.restartBefore(min(s.read, s.confirmed))
}

// restartBefore returns the last restart point before an LSN; mu is held, as for all methods below that do not take it.
func (s *Server) restartBefore(lsn event.LSN) event.LSN {
	if n, _ := slices.BinarySearch(s.restartPoints, lsn); n > 0 {
		return s.restartPoints[n-1]
	}
	return s.config.Start
}

// move confirms an LSN on a copy. Of the restart points that it passes, only the first counts.
func (s *Server) move(slot *slotCopy, to event.LSN) {
	slot.restart = s.restartBefore(slot.confirmed)
	if n, _ := slices.BinarySearch(s.restartPoints, slot.confirmed); n < len(s.restartPoints) && s.restartPoints[n] < to {
		slot.restart = s.restartPoints[n]
	}
	slot.confirmed = to
}

// slots returns the present state of the slot and of its copies.
func (s *Server) slots() map[string]slotCopy {
	all := map[string]slotCopy{s.config.Slot: {s.config.Slot, s.restartBefore(min(s.read, s.confirmed)), s.confirmed}}
	for c := range s.live {
		if c.slot != nil {
			all[c.slot.name] = *c.slot
		}
	}
	return all
}

var (
	literal   = regexp.MustCompile(`'([^']*)'`)
	spareSlot = regexp.MustCompile(`\+\s*'?(\d+)'?\s*<`)
)

// aboutCopies answers a statement of a catch-up, or returns false.
func (c *Session) aboutCopies(stmt statement) (Result, bool) {
	s, tag, args := c.server, "", []string{}
	if s.config.Copies == nil {
		return Result{}, false
	}
	if m := tagComment.FindStringSubmatch(stmt.comment); m != nil {
		tag = m[1]
	}
	for _, m := range literal.FindAllStringSubmatch(stmt.body, 2) {
		args = append(args, m[1])
	}
	if strings.HasPrefix(stmt.body, "select pg_replication_slot_advance(") { // after a SET LOCAL, it has no tag
		return c.advance(args[0], args[1]), true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch tag {
	case "bounds":
		return Answer(int(c.pid), "walferry", 180001, 40000, s.config.Copies.TempLimit, ""), true
	case "room":
		return Answer(s.config.Copies.Slots, len(s.slots())), true
	case "connections":
		return Answer("server", 100, len(s.live)), true
	case "hooks":
		return Answer("", false, true, ""), true
	case "limit", "pinned":
		return Answer(false), true
	case "horizon":
		return Answer(s.walEnd, false), true
	case "fork":
		spare, _ := strconv.Atoi(spareSlot.FindStringSubmatch(stmt.body)[1]) // they are digits
		return c.fork(args[0], args[1]+strconv.Itoa(int(c.pid)), spare), true
	case "place":
		if slot, ok := s.slots()[args[0]]; ok {
			return Answer(slot.restart, slot.confirmed, 0), true
		}
		return Result{}, true
	case "drop":
		c.slot = nil
		return Result{}, true
	case "free":
		return Result{Tag: "SET"}, true
	}
	return Result{}, false
}

func noSlot(name string) Result { return failed("42704", "replication slot %q does not exist", name) }

// fork is pg_copy_logical_replication_slot, if that leaves so many slots free.
func (c *Session) fork(from, name string, spare int) Result {
	all := c.server.slots()
	slot, ok := all[from]
	switch {
	case len(all)+spare >= c.server.config.Copies.Slots:
		return Result{}
	case !ok:
		return noSlot(from)
	}
	slot.name, c.slot = name, &slot
	return Answer(name)
}

// advance is pg_replication_slot_advance. A copy ends up at the very LSN, also inside of a record.
func (c *Session) advance(name, lsn string) Result {
	s := c.server
	to, err := event.ParseLSN(lsn)
	if err != nil {
		return failed("22P02", "invalid LSN %q", lsn)
	}
	if name == s.config.Slot {
		return s.Advance(to)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case c.slot == nil || c.slot.name != name:
		return noSlot(name)
	case to < c.slot.confirmed:
		return failed("55000", "cannot advance replication slot to %s, minimum is %s", to, c.slot.confirmed)
	}
	s.move(c.slot, min(to, s.walEnd))
	return Answer("")
}

// extended takes a message of the extended protocol, if it belongs to a call of pg_logical_slot_get_binary_changes.
func (c *Session) extended(msg pgproto3.FrontendMessage) bool {
	if parse, ok := msg.(*pgproto3.Parse); ok && c.server.config.Copies != nil && strings.Contains(parse.Query, "pg_logical_slot_get_binary_changes(") {
		c.noteQuery(parse.Query)
		c.call = []string{}
	}
	if c.call == nil {
		return false
	}
	switch msg := msg.(type) {
	case *pgproto3.Bind:
		for _, value := range msg.Parameters {
			c.call = append(c.call, string(value))
		}
	case *pgproto3.Sync:
		result, end := c.changes(c.call[0], c.call[1], c.call[2:])
		if on := c.server.config.Copies.OnRange; on != nil && result.Err == nil && !on(c.Startup()["application_name"], end) {
			result = failed("53100", "could not write to file: No space left on device")
		}
		c.call = nil
		c.Send(&pgproto3.ParseComplete{}, &pgproto3.BindComplete{})
		c.Send(append(result.messages(), &pgproto3.ReadyForQuery{TxStatus: 'I'})...)
	}
	return true
}

// changes decodes the session's copy up to the first record that ends at or after an LSN. The result is complete before any of it is sent.
func (c *Session) changes(name, lsn string, options []string) (_ Result, end event.LSN) {
	s := c.server
	s.mu.Lock()
	defer s.mu.Unlock()
	upto, err := event.ParseLSN(lsn)
	switch {
	case err != nil:
		return failed("22P02", "invalid LSN %q", lsn), 0
	case c.slot == nil || c.slot.name != name:
		return noSlot(name), 0
	}
	end = s.walEnd
	if n, _ := slices.BinarySearch(s.recordEnds, upto); n < len(s.recordEnds) {
		end = s.recordEnds[n]
	}
	at := slices.Index(options, "messages")
	plugin := &stream{session: c, messages: at >= 0 && options[at+1] == "true", announced: map[uint32][]byte{}}
	result, size := Result{Columns: []string{"data"}, OIDs: []uint32{pgtype.ByteaOID}}, 0
	for _, t := range s.wal {
		if t.CommitLSN < c.slot.confirmed || t.EndLSN > end {
			continue
		}
		for _, it := range plugin.output(t) {
			if it.data != nil { // a function sends no keepalives
				result.Rows, size = append(result.Rows, []*string{new(string(it.data))}), size+len(it.data)
			}
		}
	}
	if size > s.config.Copies.TempLimit {
		return failed("53400", "temporary file size exceeds \"temp_file_limit\" (%dkB)", s.config.Copies.TempLimit>>10), 0
	}
	s.move(c.slot, max(end, c.slot.confirmed))
	return result, end
}
