package main

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

func TestPlanCells(t *testing.T) {
	for flags, want := range map[string]string{
		"--brokers nats --workloads keys,onekey,newtopics --rounds 2": "0 keys walferry, 1 keys walferry, 1 onekey walferry, " +
			"2 onekey walferry, 2 keys walferry, <nil>",
		"--brokers kafka --workloads databases,newtopics --rounds 1 --peers": "1 databases walferry, 1 newtopics walferry, 1 newtopics debezium, <nil>",
		"--brokers redis":        "--brokers redis: the workloads have only kafka, nats, rabbitmq",
		"--contestants debezium": "have only walferry",
	} {
		o, err := parseFlags(strings.Fields("--only workloads "+flags), io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		cells, err := planCells(o)
		got := ""
		for _, c := range cells {
			got += fmt.Sprintf("%d %s %s, ", c.round, c.name, c.contestant)
		}
		if !strings.HasSuffix(got+fmt.Sprint(err), want) {
			t.Errorf("%s: got %s%v, want %s", flags, got, err, want)
		}
	}
}

func TestAnEndedRunIsProjected(t *testing.T) {
	rows := workloadTable([]Burst{
		{Broker: natsName, Workload: usualWorkload, Contestant: walferry, Round: 1, Events: 1000, Delivered: 1000, Seconds: 2, Start: 1},
		{Broker: natsName, Workload: "onekey", Contestant: walferry, Round: 1, Events: 1000, Delivered: 500, Seconds: 10, Start: 1},
	}).rows
	got, want := strings.Join(rows[2][5:11], "|"), "50|~20.00 (20.00–20.00)|10.00 (10.00–10.00)||1.00|7.00 (7.00–7.00)"
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
