package pg

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

func primary(host string, timeline uint32, started string) Answer {
	return Answer{Host: host, Primary: true, Timeline: Timeline{SystemID: "7", ID: timeline}, started: started}
}

func TestWhatALookMeans(t *testing.T) {
	var (
		own          = primary("a", 2, "1")
		later        = primary("b", 3, "2")
		otherCluster = Answer{Host: "a", Primary: true, Timeline: Timeline{SystemID: "8", ID: 3}}
		busy         = Answer{Host: "a", Err: &pgconn.PgError{Code: "53300"}}
		silent       = errors.New("timeout")
	)
	for name, c := range map[string]struct {
		found      Answers
		moved, two bool
	}{
		"nothing has changed":              {Answers{own, {Host: "b"}}, false, false},
		"the proxy has moved on":           {Answers{primary("a", 3, "2")}, true, false},
		"and its other port leads nowhere": {Answers{primary("a", 3, "2"), {Host: "b", Err: silent}}, true, false},
		"but another host leads there":     {Answers{primary("a", 3, "2"), primary("b", 2, "1")}, false, true},
		"the proxy has moved back":         {Answers{primary("a", 1, "0")}, false, false},
		"it leads to another cluster":      {Answers{otherCluster, later}, true, false},
		"only another cluster answers":     {Answers{otherCluster}, false, false},
		"a drill":                          {Answers{later, own}, false, true},
		"a drill, and our host is silent":  {Answers{{Host: "a", Err: silent}, later}, false, false},
		"a drill, and our host is full":    {Answers{busy, later}, false, false},
		"one address of our name is full":  {Answers{busy, primary("a", 3, "2")}, false, false},
		"our host has left the DSN":        {Answers{later}, true, false},
		"our server is rejected":           {Answers{{Host: "a"}, later}, true, false},
		"two addresses of one server":      {Answers{own, primary("b", 2, "1")}, false, false},
		"two servers with one number":      {Answers{own, primary("b", 2, "2")}, false, true},
		"the timelines cannot be read":     {Answers{primary("a", 0, "1"), primary("b", 0, "2")}, false, false},
	} {
		_, moved := c.found.MovedFrom(own)
		if two := c.found.TwoPrimaries() != nil; moved != c.moved || two != c.two {
			t.Errorf("%s: got moved %t and two primaries %t, want %t and %t", name, moved, two, c.moved, c.two)
		}
	}
}

func TestAnEntryWaitsForItsServerBeforeItChangesToARival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, err := pgx.ParseConfig("host=a,b sslmode=disable")
		if err != nil {
			t.Fatal(err)
		}
		own := primary("a:5432", 1, "1")
		rival := primary("b:5432", 2, "2")
		choice := NewProcess().choiceOf("shop", "", cfg)
		expect := func(answers Answer, want string) {
			t.Helper()
			choice.Doubt()
			got, err := choice.Config(t.Context(), cfg, func(context.Context, Answer) (Answer, error) { return answers, nil })
			if want == "" && !errors.Is(err, ErrAwaitsReturn) || want != "" && (err != nil || listKey(got) != want) {
				t.Fatalf("got %v, want the host %q", err, want)
			}
		}
		expect(own, own.Host)
		choice.See(Answers{own, rival})
		expect(rival, "")
		<-time.After(returnWithin / 2)
		expect(own, own.Host)

		expect(rival, "")
		<-time.After(returnWithin / 2)
		choice.See(Answers{rival})
		expect(rival, "")
		<-time.After(returnWithin / 2)
		expect(rival, rival.Host)
	})
}

func TestOnlyAHostThatWasLastAStandbyServerMayBeFull(t *testing.T) {
	standby := Answer{Host: "a"}
	full := Answer{Host: "a", Err: &pgconn.PgError{Code: "53300"}}
	down := Answer{Host: "a", Err: errors.New("refused")}
	promotedAddress := primary("a", 2, "1")
	promotedAddress.ip = "127.0.0.2"
	for name, c := range map[string]struct {
		earlier Answers
		blocks  bool
	}{
		"never seen":                   {nil, true},
		"another host was a standby":   {Answers{{Host: "b"}}, true},
		"a standby":                    {Answers{standby}, false},
		"a standby that restarted":     {Answers{standby, down, full}, false},
		"promoted":                     {Answers{standby, primary("a", 2, "1")}, true},
		"one address is promoted":      {Answers{standby, promotedAddress}, true},
		"seen at one of its addresses": {Answers{{Host: "a", ip: "::1", Err: down.Err}, {Host: "a", ip: "127.0.0.1"}}, false},
		"another address was full":     {Answers{{Host: "a", ip: "::1", Err: full.Err}, {Host: "a", ip: "127.0.0.1"}}, true},
		"a former primary":             {Answers{primary("a", 1, "1"), standby}, false},
	} {
		var choice Choice
		choice.Recall(c.earlier)
		if _, blocks := choice.Recall(Answers{full}).Busy(); blocks != c.blocks {
			t.Errorf("%s: got blocks %t, want %t", name, blocks, c.blocks)
		}
	}
}
