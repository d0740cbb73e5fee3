package services

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/sagatest"
)

// pickList is what the inventory knows of an order. It has no prices.
type pickList struct{ Lines []pickLine }

type pickLine struct {
	SKU  string
	Bin  string
	Note string `json:",omitempty"`
}

const twoLines = `{"Lines":[{"SKU":"a","Cents":3000,"Serial":9007199254740993},{"SKU":"b","Cents":1200}]}`

// warehouse runs a saga whose first step edits the order lines, and whose second step charges their sum.
type warehouse struct {
	*sagatest.Network
	*database
	engine *saga.Engine
	sale   *saga.Coordinator[json.RawMessage]
}

// newWarehouse starts the saga "1".
func newWarehouse(t *testing.T, data string, pick func(*pickList)) *warehouse {
	t.Parallel()
	w := &warehouse{Network: sagatest.New(t), database: newDatabase(t, newest, "")}
	w.exec("CREATE TABLE effects (n serial, what text)")
	pool := w.newPool()
	var router subscribe.Router
	w.engine = w.Add(saga.Config{DB: pool, Outbox: newWriter(t, outbox.Config{}), Router: &router}, router.Handle)

	_, err := saga.Serve(w.engine, saga.Participant[pickList]{
		Saga: "sale", Step: "pick",
		Do: func(ctx context.Context, tx pgx.Tx, list *pickList) error {
			pick(list)
			_, err := tx.Exec(ctx, "INSERT INTO effects (what) VALUES ('pick')")
			return err
		},
		Undo: func(context.Context, pgx.Tx, pickList) error { return nil },
	})
	must(t, err)

	type bill struct{ Lines []struct{ Cents int } }
	_, err = saga.Serve(w.engine, saga.Participant[bill]{
		Saga: "sale", Step: "charge",
		Do: func(ctx context.Context, tx pgx.Tx, b *bill) error {
			sum := 0
			for _, line := range b.Lines {
				sum += line.Cents
			}
			_, err := tx.Exec(ctx, "INSERT INTO effects (what) VALUES ('charge ' || $1::int)", sum)
			return err
		},
	})
	must(t, err)

	w.sale, err = saga.Define(w.engine, saga.Definition[json.RawMessage]{Name: "sale", Steps: []saga.Step{
		{Name: "pick", To: "inventory", Timeout: time.Hour},
		{Name: "charge", To: "payment", Timeout: time.Hour, Pivot: true},
	}})
	must(t, err)
	must(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		_, err := w.sale.Start(t.Context(), tx, "1", json.RawMessage(data))
		return err
	}))
	return w
}

// deliverAll delivers messages until none is left, while no time passes.
func (w *warehouse) deliverAll() {
	for messages := w.Take(); len(messages) > 0; messages = w.Take() {
		if err := w.Deliver(messages...); !subscribe.IsPermanent(err) {
			must(w.t, err)
		}
	}
}

func (w *warehouse) want(state saga.State, effects, problem string) (data string) {
	w.t.Helper()
	s, err := w.sale.Get(w.t.Context(), "1")
	must(w.t, err)
	got := w.query("SELECT coalesce(string_agg(what, ', ' ORDER BY n), '') FROM effects")
	if s.State != state || got != effects || !strings.Contains(s.Problem, problem) {
		w.t.Fatalf("got %s after %q with the problem %q, want %s after %q with %q", s.State, got, s.Problem, state, effects, problem)
	}
	return string(s.Data)
}

func chooseBin(list *pickList) { list.Lines[0].Bin = "7" }

func TestSagaDataKeepsWhatAStepDoesNotKnow(t *testing.T) {
	w := newWarehouse(t, twoLines, chooseBin)
	w.deliverAll()
	equal(t, "data", w.want(saga.Completed, "pick, charge 4200", ""),
		`{"Lines":[{"Bin":"7","Cents":3000,"SKU":"a","Serial":9007199254740993},{"Cents":1200,"SKU":"b"}]}`)
}

func TestSagaDataRefusesAChangeThatWouldMixUpPrices(t *testing.T) {
	reorder := true
	w := newWarehouse(t, twoLines, func(list *pickList) {
		chooseBin(list)
		if reorder {
			slices.Reverse(list.Lines)
		}
	})
	w.deliverAll()
	equal(t, "data", w.want(saga.Stuck, "", "the change to Lines is refused"), twoLines)

	reorder = false
	must(t, w.engine.Retry(t.Context(), "sale", "1", "the step is corrected"))
	w.deliverAll()
	w.want(saga.Completed, "pick, charge 4200", "")
}

func TestSagaDataLosesAMemberThatAStepClears(t *testing.T) {
	w := newWarehouse(t, `{"Lines":[{"SKU":"a","Cents":3000},{"SKU":"b","Note":"free"}]}`, func(list *pickList) { list.Lines[1].Note = "" })
	w.deliverAll()
	equal(t, "data", w.want(saga.Completed, "pick, charge 3000", ""), `{"Lines":[{"Cents":3000,"SKU":"a"},{"SKU":"b"}]}`)
}

func TestSagaDataRefusesAReplacementThatWouldInheritAPrice(t *testing.T) {
	const data = `{"Lines":[{"SKU":"a","Bin":"7","Cents":3000}]}`
	w := newWarehouse(t, data, func(list *pickList) { list.Lines[0] = pickLine{SKU: "z", Bin: "7"} })
	w.deliverAll()
	equal(t, "data", w.want(saga.Stuck, "", "add the missing members to the type"), data)
}

// Release 0.4.0 has stored its array without the prices. The reply that repeats it must not reach the next step.
func TestSagaDataRefusesTheLossOfAnEarlierRelease(t *testing.T) {
	w := newWarehouse(t, twoLines, chooseBin)
	command := w.Take()
	must(t, w.Deliver(command...))
	w.Take()
	w.exec(`UPDATE saga_barriers SET data = '{"Lines":[{"Bin":"7","SKU":"a"},{"Bin":"","SKU":"b"}]}'`)
	must(t, w.Deliver(command...))
	w.deliverAll()
	equal(t, "data", w.want(saga.Stuck, "pick", "drop a member from the elements of an array"), twoLines)
}

// A participant in another language spells a name differently. A step in Go would read only one of the two members.
func TestSagaDataRefusesANameThatDiffersOnlyInCase(t *testing.T) {
	const data = `{"lines":[{"cents":100}]}`
	w := newWarehouse(t, data, func(*pickList) {})
	must(t, w.Deliver(w.Take()...))
	reply := w.Take()[0]
	reply.Value = append([]byte(`{"changes":{"Lines":[{"cents":80}]},"lossless":true,`), reply.Value[1:]...)
	err := w.Deliver(reply)
	w.deliverAll()
	equal(t, "data", w.want(saga.Stuck, "pick", "only in case"), data)
	equal(t, "the reply is a dead letter", subscribe.IsPermanent(err), true)

	must(t, w.engine.Cancel(t.Context(), "sale", "1", "as the problem advises"))
	w.deliverAll()
	w.want(saga.Compensated, "pick", "")
}

// The coordinator has added an empty member to each line. The step overwrites a value there, so the guide says to deploy it first.
func TestSagaDataNeedsItsReaderDeployedFirst(t *testing.T) {
	t.Parallel()
	t.Run("the participant knows the member", func(t *testing.T) {
		w := newWarehouse(t, `{"Lines":[{"SKU":"a","Bin":"1","Note":""}]}`, chooseBin)
		w.deliverAll()
		w.want(saga.Completed, "pick, charge 0", "")
	})
	t.Run("it does not", func(t *testing.T) {
		w := newWarehouse(t, `{"Lines":[{"SKU":"a","Bin":"1","Gift":""}]}`, chooseBin)
		w.deliverAll()
		w.want(saga.Stuck, "", "add the missing members to the type")
	})
}
