package compat

import (
	"regexp"
	"testing"
	"time"
)

// parcelCase is a saga whose next move depends on certain members of its row or of its latest message.
type parcelCase struct {
	id     string
	leave  func(p parcels, id string) // by the release
	resume func(p parcels, id string) // by today's code
}

// parcelCases ends with the sagas that a tick of the release must not find.
var parcelCases = []parcelCase{
	{"notice-at-written", leaveRepeatedNotice, repeatsWithoutDelay},
	{"repeated-server", leaveSecondNotice, compensates},
	{"failed_over", leaveSecondNoticeAfterFailover, isInDoubt},
	{"outage_ns", leaveReplyAfterOutage, shortensTheNextDeadline},
	{"lossless", leaveReply, acceptsTheChanges},
	{"moved", leaveReplyOfFormerAddress, getsStuck},
	{"owner", leaveReplyOfNewAddress, goesOn},
	{"lasting_problem", leaveReplyOfStuckSaga, getsStuck},
	{"to", leaveCommand, repeatsTheAddress},
	{"waiting-barrier", leaveWaitingStep, resumesTheStep},
	{"deadline", leaveExpiredCommand, skipsTheCommand},
}

// answerCases have the members that came with the sixth release. They too end with the sagas that a tick must not find.
var answerCases = []parcelCase{
	{"accepts-given_up", leaveCommand, reportsGivingUp},
	{"accepts-waiting", leaveQuestion, answersTheQuestion},
	{"asked", leaveAnswer, endsTheDoubt},
	{"given_up", leaveGivenUpReply, schedulesARepeat},
	{"remaining_ns", leaveScheduledRepeat, repeatsWhenDue},
}

func leaveCommand(p parcels, id string) { p.do("start", id) }

func leaveExpiredCommand(p parcels, id string) { p.do("start", id, "-timeout=1s") }

func leaveReply(p parcels, id string) {
	leaveCommand(p, id)
	p.handleLast(id)
}

func leaveWaitingStep(p parcels, id string) {
	leaveCommand(p, id)
	p.handleLast(id, "-not-yet")
}

// leaveRepeatedNotice leaves a notice that was written an hour after the timeout which it names.
func leaveRepeatedNotice(p parcels, id string) {
	leaveCommand(p, id)
	p.timeOut(id)
	p.backdateProgress(id, "notice")
	p.timeOut(id)
}

func leaveSecondNotice(p parcels, id string) {
	leaveCommand(p, id)
	timeOutTwice(p, id)
}

func leaveSecondNoticeAfterFailover(p parcels, id string) {
	leaveCommand(p, id)
	p.backdateProgress(id, "server") // as if another server had written the row
	timeOutTwice(p, id)
}

func timeOutTwice(p parcels, id string) {
	p.timeOut(id)
	p.handleLast(id)
	p.timeOut(id)
}

// leaveReplyAfterOutage lets a notice take an hour, and the repeated command be answered.
func leaveReplyAfterOutage(p parcels, id string) {
	leaveCommand(p, id)
	p.timeOut(id)
	p.exec(`update outbox set payload = jsonb_set(payload::jsonb, '{written}', to_jsonb(now() - interval '1h'))
		where id::text = $1`, p.last(id).ID)
	p.handleLast(id)
	p.handleLast(id)
}

// move sends the first command of a saga to one address, and its repeat to another.
func move(p parcels, id string) (former, repeat parcelMessage) {
	leaveCommand(p, id)
	former = p.last(id)
	p.timeOut(id)
	return former, p.handleLast(id, "-to=south")
}

func leaveReplyOfFormerAddress(p parcels, id string) {
	former, _ := move(p, id)
	p.do("handle", former.ID)
}

func leaveReplyOfNewAddress(p parcels, id string) {
	_, repeat := move(p, id)
	p.do("handle", repeat.ID)
}

// leaveReplyOfStuckSaga leaves the reply of the second step, which would end any other problem.
func leaveReplyOfStuckSaga(p parcels, id string) {
	leaveReplyOfFormerAddress(p, id)
	p.handleLast(id)
	p.handleLast(id)
}

func leaveQuestion(p parcels, id string) {
	leaveCommand(p, id)
	p.failOver(id)
}

func leaveAnswer(p parcels, id string) {
	leaveQuestion(p, id)
	p.handleLast(id, "-not-yet")
}

func leaveGivenUpReply(p parcels, id string) {
	leaveCommand(p, id)
	p.handleLast(id, "-give-up")
}

func leaveScheduledRepeat(p parcels, id string) {
	leaveGivenUpReply(p, id)
	p.handleLast(id)
}

func reportsGivingUp(p parcels, id string) { p.hasType(p.handleLast(id, "-give-up"), "parcel.reply") }

func answersTheQuestion(p parcels, id string) {
	p.hasType(p.handleLast(id, "-not-yet"), "parcel.reply")
	endsTheDoubt(p, id)
}

func endsTheDoubt(p parcels, id string) {
	p.handleLast(id)
	contains(p.T, p.do("cancel", id), "cancelled: true")
}

func schedulesARepeat(p parcels, id string) {
	p.handleLast(id)
	repeatsWhenDue(p, id)
}

// repeatsWhenDue requires the command, and not the notice of a timeout.
func repeatsWhenDue(p parcels, id string) {
	p.timeOut(id)
	p.hasType(p.last(id), "parcel.pack.do")
}

func repeatsWithoutDelay(p parcels, id string) {
	p.hasType(p.handleLast(id), "parcel.pack.do")
	p.timeOut(id)
	compensates(p, id) // after a delay, the first timeout would not have counted
}

func compensates(p parcels, id string) { p.hasType(p.handleLast(id), "parcel.pack.undo") }

func isInDoubt(p parcels, id string) {
	p.hasType(p.handleLast(id), "parcel.pack.do")
	p.isIn(id, "stuck")
}

func shortensTheNextDeadline(p parcels, id string) { p.hasTimeLeft(p.handleLast(id), 30*time.Minute) }

func acceptsTheChanges(p parcels, id string) {
	next := p.handleLast(id)
	p.hasType(next, "parcel.label.do")
	p.hasTimeLeft(next, time.Hour)
	if notes := texts(p.do("show", id), ".data.Lines[].Note"); len(notes) > 0 {
		p.Errorf("got the notes %q, want none", notes)
	}
}

func getsStuck(p parcels, id string) {
	p.handleLast(id)
	p.isIn(id, "stuck")
}

func goesOn(p parcels, id string) {
	p.hasType(p.handleLast(id), "parcel.label.do")
	p.isIn(id, "running")
}

func repeatsTheAddress(p parcels, id string) {
	reply := p.handleLast(id)
	p.hasType(reply, "parcel.reply")
	if reply.Payload.To != "north" {
		p.Errorf("got the address %q in the reply, want north", reply.Payload.To)
	}
}

func resumesTheStep(p parcels, id string) {
	p.do("tick", "")
	p.hasType(p.last(id), "parcel.reply")
	acceptsTheChanges(p, id)
}

func skipsTheCommand(p parcels, id string) { p.hasType(p.handleLast(id), "parcel.pack.do") }

// parcelRecording is what a release has left of a list of cases.
type parcelRecording struct {
	Schema string
	Time   time.Time
	Server time.Time // when Postgres has started
	Tables map[string][]string
}

func (w *world) serverStart() time.Time {
	return parseJSON[time.Time](w.T, w.text("select to_json(pg_postmaster_start_time())::text"))
}

func recordParcels(t *testing.T, old *version, cases []parcelCase) parcelRecording {
	w := newWorld(t)
	schema := parcels{w, old}.do("schema", "")
	p := newParcels(w, old, schema)
	for _, c := range cases {
		c.leave(p, c.id)
	}
	return parcelRecording{
		Schema: schema,
		Time:   time.Now().UTC(),
		Server: w.serverStart(),
		Tables: w.dumpTables("outbox", "saga_instances", "saga_barriers"),
	}
}

var timeInJSON = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)`)

// restoreSaga stores the rows of one saga, as if this server had written them a minute ago.
func (p parcels) restoreSaga(r parcelRecording, id string) {
	server := p.serverStart()
	age := time.Since(r.Time).Truncate(time.Second) - time.Minute
	adopt := func(text string) string {
		recorded := must(time.Parse(time.RFC3339Nano, text))(p.T)
		if recorded.Equal(r.Server) {
			return server.Format(time.RFC3339Nano)
		}
		return recorded.Add(age).Format(time.RFC3339Nano)
	}
	tables := map[string][]string{}
	for table, rows := range r.Tables {
		tables[table] = []string{}
		for _, row := range rows {
			if of := parseJSON[struct{ ID, AggregateID string }](p.T, row); of.ID == id || of.AggregateID == id {
				tables[table] = append(tables[table], timeInJSON.ReplaceAllStringFunc(row, adopt))
			}
		}
	}
	p.restoreTables(tables)
	p.exec("select setval('outbox_n_seq', max(n)) from outbox")
}

// Each saga is named after the members that decide its next move.
func TestRecordedMembersOfSagasDecideTheirNextMove(t *testing.T) {
	resumeRecordedSagas(t, fifth, "saga-members", parcelCases)
}

func TestRecordedAnswersOfSagasDecideTheirNextMove(t *testing.T) {
	resumeRecordedSagas(t, sixth, "saga-answers", answerCases)
}

func resumeRecordedSagas(t *testing.T, oldest *version, subject string, cases []parcelCase) {
	eachOf(t, since(oldest), func(t *testing.T, old *version) {
		r := recordingOf(t, old, subject, func() parcelRecording { return recordParcels(t, old, cases) })
		shared := newParcels(newWorld(t), today, r.Schema)
		for _, c := range cases {
			t.Run(c.id, func(t *testing.T) {
				w := *shared.world
				w.T = t
				p := parcels{&w, today}
				p.restoreSaga(r, c.id)
				c.resume(p, c.id)
			})
		}
	})
}
