package halt

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/testkit/repo"
)

// After `dlq add --same-reason`, the stored decision covers later events by the text of their
// reason. If a release rewords that text, the bridge halts at an event that it should pass. So
// each text that becomes a part of a reason stands in this list.
const reasonsFile = "testdata/reasons.txt"

// productFolders are the folders whose code can give an event a reason.
var productFolders = regexp.MustCompile(`^(decode|sink|internal)/`)

var testCode = regexp.MustCompile(`_test\.go$|/testkit/|/sinktest/`)

// reasonCalls are the functions and methods that are given a reason.
var reasonCalls = []string{"Reject", "Refuse", "contract", "refusal"}

// reasonTypes are the types whose literals have a reason.
var reasonTypes = []string{"PoisonError", "ContractError", "RowError", "broker.Failure"}

// reasonFields are the fields, by folder, whose text becomes a part of a reason.
var reasonFields = map[string][]string{
	"sink/amazon":  {"What", "Unroutable", "noun", "tooLarge"},
	"sink/webhook": {"What", "Unroutable", "Noun"},
}

// reasonHelpers are the declarations, by folder, that supply a part of a reason, or that match one.
// A name such as Router.check is a method.
var reasonHelpers = map[string][]string{
	"decode":                    {"Config.Where", "Decoder.beginArray", "members.end", "members.finish"},
	"internal/broker":           {"EndsConnection"},
	"internal/config":           {"IllegalSubject", "illegalText"},
	"internal/publish/halt":     {"HasNoDestination", "PoisonNote.isAboutMessage", "internalError", "synonyms"},
	"internal/publish":          {"whyParked"},
	"internal/route/amqpfields": {"Decode", "checkProperty", "convert", "number"},
	"sink/rabbitmq":             {"unbound", "whyDelayed"},
	"sink/sender":               {"link.refusal"},
	"sink/webhook":              {"answers"},
	"internal/lib/jsondepth":    {"TooDeep"},
	"internal/route":            {"IllegalTopic", "Router.check", "addMembers", "setPartition", "setTime", "withoutKafka"},
	"sink":                      {"PublishError.Why"},
	"sink/kafka":                {"limits.rejects"},
}

func TestStoredReasonsKeepTheirWording(t *testing.T) {
	listed := listedReasons(t)
	written := reasonsInSource(t)
	for _, text := range listed {
		if written[text] == "" {
			t.Errorf("%q has left the source, and stored decisions depend on it: put it back", text)
		}
	}
	for _, text := range slices.Sorted(maps.Keys(written)) {
		if !slices.Contains(listed, text) {
			t.Errorf("%s: if this reason is new, add it to %s:\n%s", written[text], reasonsFile, text)
		}
	}
}

func listedReasons(t *testing.T) (texts []string) {
	t.Helper()
	list, err := os.ReadFile(reasonsFile)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(list)) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") {
			texts = append(texts, line)
		}
	}
	return texts
}

// reasonsInSource returns the texts that become a part of a reason, each with its file and line.
func reasonsInSource(t *testing.T) map[string]string {
	t.Helper()
	sources, err := repo.Sources()
	if err != nil {
		t.Fatal(err)
	}
	places := map[string]string{}
	for _, source := range sources {
		if testCode.MatchString(source.Path) || !productFolders.MatchString(source.Path) {
			continue
		}
		for node := range ast.Preorder(source.File) {
			for _, text := range textsIn(reasonIn(node, path.Dir(source.Path))) {
				places[text] = fmt.Sprintf("%s:%d", source.Path, source.Line(node))
			}
		}
	}
	return places
}

// reasonIn returns the part of a node that words a reason, or nil.
func reasonIn(node ast.Node, folder string) ast.Node {
	isField := func(e ast.Expr) bool { return slices.Contains(reasonFields[folder], lastName(e)) }
	isHelper := func(name string) bool { return slices.Contains(reasonHelpers[folder], name) }
	switch n := node.(type) {
	case *ast.CallExpr:
		if slices.Contains(reasonCalls, lastName(n.Fun)) {
			return n
		}
		if folder == "internal/route/schema" && lastName(n.Fun) == "halt" {
			return n.Args[1] // the first argument is a hint, which is not stored
		}
	case *ast.CompositeLit:
		if n.Type != nil && isReasonType(n.Type) {
			return n
		}
	case *ast.KeyValueExpr:
		if isField(n.Key) {
			return n.Value
		}
	case *ast.AssignStmt:
		if slices.ContainsFunc(n.Lhs, isField) {
			return n
		}
	case *ast.FuncDecl:
		if isHelper(nameOfFunc(n)) {
			return n
		}
	case *ast.ValueSpec:
		if isHelper(n.Names[0].Name) {
			return n
		}
	}
	return nil
}

func isReasonType(t ast.Expr) bool {
	return slices.Contains(reasonTypes, lastName(t)) || slices.Contains(reasonTypes, types.ExprString(t))
}

// lastName returns Reject for route.Reject.
func lastName(e ast.Expr) string {
	name := types.ExprString(e)
	return name[strings.LastIndex(name, ".")+1:]
}

func nameOfFunc(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return f.Name.Name
	}
	receiver, _, _ := strings.Cut(types.ExprString(f.Recv.List[0].Type), "[")
	return strings.TrimPrefix(receiver, "*") + "." + f.Name.Name
}

// hasWord tells a text from a separator, or from a format that has only verbs.
var hasWord = regexp.MustCompile(`\b([A-Za-z][a-z]+|[A-Z]{2,})\b`)

// textsIn returns the string literals in a node that have a word.
func textsIn(node ast.Node) (texts []string) {
	if node == nil {
		return nil
	}
	ast.Inspect(node, func(n ast.Node) bool {
		text, isText := constantText(n)
		if isText && hasWord.MatchString(text) {
			texts = append(texts, strings.TrimSpace(text))
		}
		return !isText
	})
	return texts
}

// constantText returns the value of a string literal, or of a sum of them.
// So a long reason may be broken into lines in any way.
func constantText(node ast.Node) (text string, ok bool) {
	switch n := node.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(n.Value)
		return text, err == nil && n.Kind == token.STRING
	case *ast.BinaryExpr:
		left, leftIsText := constantText(n.X)
		right, rightIsText := constantText(n.Y)
		return left + right, leftIsText && rightIsText
	}
	return "", false
}

func TestExplainNamesTheIllegalCharacter(t *testing.T) {
	for topic, want := range map[string]string{
		"order line": "a topic name cannot contain a space",
		"a/b":        "a topic name cannot contain '/'",
		"it's":       `a topic name cannot contain '\''`,
		"__order":    "",
	} {
		reason := "its values do not make a legal topic name: " + route.IllegalTopic(topic)
		if got := Explain(reason); got != want {
			t.Errorf("%s: got %q, want %q", reason, got, want)
		}
	}
}
