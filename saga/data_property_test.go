package saga

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/walferry/walferry/saga/internal/patch"
)

// node is a tree. The coordinator's Rest has the members that the participant's lacks.
type node[Rest any] struct {
	ID       string
	Qty      int
	Note     string                 `json:",omitempty"`
	Rest     Rest                   `json:",omitzero"`
	Weight   json.Number            `json:",omitempty"`
	Children []*node[Rest]          `json:",omitempty"`
	Named    map[string]*node[Rest] `json:",omitempty"`
	Left     *node[Rest]            `json:",omitempty"`
	Right    *node[Rest]            `json:",omitempty"`
}

type (
	fullRest struct {
		Cents  int         `json:",omitempty"`
		Serial json.Number `json:",omitempty"`
		Tags   []any       `json:",omitempty"`
	}
	fullNode    = node[fullRest]
	partialNode = node[struct{}]
)

func randomTree(random *rand.Rand, id string, depth int) *fullNode {
	n := &fullNode{ID: id, Qty: random.IntN(3), Note: []string{"", "x", "y"}[random.IntN(3)]}
	if random.IntN(4) > 0 {
		n.Rest = fullRest{Cents: random.IntN(9999), Serial: json.Number(fmt.Sprint(random.Uint64(), "1")), Tags: []any{nil, id}}
	}
	if random.IntN(2) > 0 {
		n.Weight = "0.1000000000000000000010"
	}
	if depth == 0 {
		return n
	}
	for i := range random.IntN(4) {
		n.Children = append(n.Children, randomTree(random, fmt.Sprint(id, ".", i), depth-1))
	}
	if random.IntN(3) == 0 {
		n.Named = map[string]*fullNode{"k": randomTree(random, id+".k", depth-1), "l": randomTree(random, id+".l", 0)}
	}
	if random.IntN(2) == 0 {
		n.Left = randomTree(random, id+".left", 0)
		n.Right = randomTree(random, id+".right", 0)
	}
	return n
}

// changeTree does the same to a tree of either type. A gentle change only fills in empty notes and appends elements.
func changeTree[Rest any](root *node[Rest], seed uint64, gentle bool) {
	random := rand.New(rand.NewPCG(seed, 1))
	for turn := range 1 + random.IntN(3) {
		n := root
		for random.IntN(3) > 0 && len(n.Children) > 0 {
			n = n.Children[random.IntN(len(n.Children))]
		}
		if named := n.Named["k"]; named != nil && random.IntN(2) == 0 {
			n = named
		}
		fresh := &node[Rest]{ID: fmt.Sprint("new", turn), Qty: random.IntN(3)}
		operations := []func(){
			func() { n.Note += map[string]string{"": "z"}[n.Note] },
			func() { n.Children = append(n.Children, fresh) },
			func() { n.Note = "" },
			func() { n.Qty = random.IntN(3) },
			func() { n.Children = slices.Insert(n.Children, random.IntN(len(n.Children)+1), fresh) },
			func() { n.Children = n.Children[min(1, len(n.Children)):] },
			func() { slices.Reverse(n.Children) },
			func() { n.Named = nil },
			func() { replaceChild(n, random, fresh) },
			func() {
				if n.Named != nil {
					n.Named["l"] = fresh
				}
			},
			func() {
				if n.Named != nil {
					n.Named["k"], n.Named["l"] = n.Named["l"], n.Named["k"]
				}
			},
		}
		if gentle {
			operations = operations[:2]
		}
		operations[random.IntN(len(operations))]()
	}
}

// replaceChild puts a node in the place of a child. They differ only in the ID, and in what is below them.
func replaceChild[Rest any](n *node[Rest], random *rand.Rand, fresh *node[Rest]) {
	if len(n.Children) == 0 {
		return
	}
	i := random.IntN(len(n.Children))
	fresh.Qty = n.Children[i].Qty
	fresh.Note = n.Children[i].Note
	fresh.Weight = n.Children[i].Weight
	n.Children[i] = fresh
}

// copyInTree swaps two nodes, or copies one over another or to a new place. It edits nothing, because an edited copy looks like a new node.
func copyInTree[Rest any](root *node[Rest], seed uint64) {
	random := rand.New(rand.NewPCG(seed, 2))
	var leaves []**node[Rest]
	var visit func(place **node[Rest])
	visit = func(place **node[Rest]) {
		n := *place
		if n == nil {
			return
		}
		count := len(leaves)
		for i := range n.Children {
			visit(&n.Children[i])
		}
		visit(&n.Left)
		visit(&n.Right)
		if len(leaves) == count {
			leaves = append(leaves, place)
		}
	}
	visit(&root)
	if len(leaves) < 2 {
		return
	}
	from := leaves[random.IntN(len(leaves))]
	to := leaves[random.IntN(len(leaves))]
	operations := []func(){
		func() { *from, *to = *to, *from },
		func() { *to = *from },
		func() { root.Children = append(root.Children, *from) },
		func() {
			named := root.Named
			root.Named = map[string]*node[Rest]{"m": *from}
			maps.Copy(root.Named, named)
		},
	}
	operations[random.IntN(len(operations))]()
}

// changeBySeed changes a tree gently, freely, or by a copy.
func changeBySeed[Rest any](root *node[Rest], seed uint64) {
	if seed%3 == 2 {
		copyInTree(root, seed)
		return
	}
	changeTree(root, seed, isGentle(seed))
}

func isGentle(seed uint64) bool { return seed%3 == 0 }

// throughAStep returns the coordinator's data after a step with the type T, or the participant's refusal.
func throughAStep[T any](t *testing.T, data []byte, change func(*T)) ([]byte, error) {
	t.Helper()
	stored, err := edit(data, func(part *T) error {
		change(part)
		return nil
	})
	if err != nil {
		return nil, err
	}
	changes, lossless, err := changesOf[T](data, stored)
	if err == nil && changes != nil {
		data, err = applyChanges[fullNode](data, changes, lossless)
	}
	if err != nil {
		t.Fatalf("got %v after the participant has committed, want no error", err)
	}
	return data, nil
}

func wantTree(t *testing.T, seed uint64, data []byte, want *fullNode) {
	t.Helper()
	got, err := decode[*fullNode](data)
	if err != nil || textOf(got) != textOf(want) {
		t.Fatalf("seed %d: got error %v and\n%s, want\n%s", seed, err, textOf(got), textOf(want))
	}
}

// A step whose type lacks members has the same result as one whose type has them all, or it is refused.
func TestAStepChangesOnlyWhatItTouches(t *testing.T) {
	const seeds = 1500
	refusals := 0
	for seed := range uint64(seeds) {
		want := randomTree(rand.New(rand.NewPCG(seed, 0)), "n", 2)
		data := []byte(textOf(want))
		changeBySeed(want, seed)

		got, err := throughAStep(t, data, func(n *fullNode) { changeBySeed(n, seed) })
		if err != nil {
			t.Fatalf("seed %d: got %v, want no refusal for a type that has all members", seed, err)
		}
		wantTree(t, seed, got, want)

		got, err = throughAStep(t, data, func(n *partialNode) { changeBySeed(n, seed) })
		switch {
		case err == nil:
			wantTree(t, seed, got, want)
		case isGentle(seed) || !isDeadLetter(err):
			t.Fatalf("seed %d: got %v, want a merge", seed, err)
		default:
			refusals++
		}
	}
	if refusals == 0 || refusals > seeds/2 {
		t.Errorf("got %d refusals in %d runs, want some, but at most half", refusals, seeds)
	}
}

// Release 0.4.0 sends the difference of its own encodings. The coordinator gets the right result from it, or refuses it.
func TestACoordinatorRefusesTheLossesOfARelease(t *testing.T) {
	refusals := 0
	for seed := range uint64(500) {
		want := randomTree(rand.New(rand.NewPCG(seed, 0)), "n", 2)
		data := []byte(textOf(want))
		changeTree(want, seed, true)

		part, err := decode[*partialNode](data)
		if err != nil {
			t.Fatal(err)
		}
		before := textOf(part)
		changeTree(part, seed, true)
		changes, err := patch.Diff([]byte(before), []byte(textOf(part)))
		if err != nil {
			t.Fatal(err)
		}
		if changes != nil {
			data, err = applyChanges[fullNode](data, changes, false)
		}
		if err != nil {
			refusals++
			continue
		}
		wantTree(t, seed, data, want)
	}
	if refusals == 0 {
		t.Error("got no refusal, want some")
	}
}
