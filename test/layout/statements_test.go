package layout

import (
	"go/ast"
	"go/parser"
	"go/types"
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/testkit/repo"
)

func TestNoIfHidesAStatement(t *testing.T) {
	sources, err := repo.Sources()
	if err != nil {
		t.Fatal(err)
	}
	for _, source := range sources {
		for _, statement := range hidingIfs(source.File) {
			t.Errorf("%s:%d: the condition does not test the statement before it: give that its own line",
				source.Path, source.Line(statement))
		}
	}
}

func TestHiddenStatementsAreFound(t *testing.T) {
	for header, want := range map[string]int{
		"err != nil":                        0,
		"err := f(); err != nil":            0,
		"s.conn, s.err = f(); s.err != nil": 0,
		"n++; n > limit":                    0,
		"n.stop = stop; err != nil":         1,
		"cancel(); err == nil":              1,
	} {
		function, err := parser.ParseExpr("func() { if " + header + " {} }")
		if err != nil {
			t.Fatal(err)
		}
		if got := len(hidingIfs(function)); got != want {
			t.Errorf("if %s: found %d, want %d", header, got, want)
		}
	}
}

// hidingIfs returns each if whose header sets nothing that its condition reads.
func hidingIfs(code ast.Node) (found []*ast.IfStmt) {
	for node := range ast.Preorder(code) {
		statement, isIf := node.(*ast.IfStmt)
		if !isIf || statement.Init == nil {
			continue
		}
		isTested := func(target ast.Expr) bool { return mentions(statement.Cond, target) }
		if !slices.ContainsFunc(targetsOf(statement.Init), isTested) {
			found = append(found, statement)
		}
	}
	return found
}

// targetsOf returns what a statement assigns to.
func targetsOf(statement ast.Stmt) []ast.Expr {
	switch s := statement.(type) {
	case *ast.AssignStmt:
		return s.Lhs
	case *ast.IncDecStmt:
		return []ast.Expr{s.X}
	}
	return nil
}

func mentions(condition, target ast.Expr) bool {
	for node := range ast.Preorder(condition) {
		part, isExpr := node.(ast.Expr)
		if isExpr && types.ExprString(part) == types.ExprString(target) {
			return true
		}
	}
	return false
}
