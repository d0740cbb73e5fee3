package main

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

func planOf(t *testing.T, args string) ([]experiment, error) {
	t.Helper()
	o, err := parseFlags(strings.Fields(args), io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	return plan(o)
}

func TestPlan(t *testing.T) {
	for args, want := range map[string]string{ // the rounds and the turns of each experiment; "": an error
		"--only compact --contestants walferry,base --base a --rounds 12": "12 [walferry on compact base on compact]",
		"--only jsonb,big,json --contestants produce,debezium":            "8 [produce on jsonb produce on json]3 [produce on big]",
		"--only forms,jsonb10 --contestants debezium --peers":             "8 [debezium on jsonb debezium on json debezium on jsonb10]",
		"--only compact --base a":                                         "8 [walferry on compact pg_recvlogical on compact]",
		"--only 1m --base a":                                              "4 [walferry on 1m base on 1m]",
		"--only 1m":                                                       "4 [walferry on 1m]",
		"--only nats":                                                     "4 [walferry on nats nats on nats nats_client on nats nats_away on nats]",
		"--only poll,held":                                                "4 [wal on poll snapshot on poll snapshot on held]",
		"--only rowz":                                                     "",
		"--contestants wall":                                              "",
		"--contestants base":                                              "",
		"--events 250":                                                    "",
	} {
		experiments, err := planOf(t, args)
		got := ""
		for _, e := range experiments {
			got += fmt.Sprint(e.rounds, e.turns(1))
		}
		if got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", args, got, err, want)
		}
	}
}

func TestPlanSizes(t *testing.T) {
	for args, want := range map[string]int64{
		"": 17_440_000, "--growth=false": 6_340_000, "--quick": 500_000, "--only forms,jsonb10 --events 600": 6 * 600,
	} {
		experiments, err := planOf(t, args)
		var got int64
		for _, e := range experiments {
			for _, s := range e.backlogs {
				for _, f := range s.fills {
					got += f.events()
				}
			}
		}
		if err != nil || got != want {
			t.Errorf("%q: got %d events, %v; want %d", args, got, err, want)
		}
	}
}

func TestEvenRoundsRunBackwards(t *testing.T) {
	e := experiment{backlogs: []spec{{name: "x", contestants: []string{"a", "b"}}, {name: "y", contestants: []string{"a"}}}}
	if got, want := fmt.Sprint(e.turns(2), e.turns(3)), "[a on y b on x a on x] [a on x b on x a on y]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
