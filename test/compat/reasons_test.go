package compat

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"strings"
	"testing"
)

// makesReason matches the functions and types that say why an event cannot be published.
var makesReason = regexp.MustCompile(`(^|\.)(Reject|contract|PoisonError|ContractError|RowError)$`)

// A stored decision with --same-reason covers later events by the text of its reason. After a change of that text, the bridge would halt again.
func TestReasonsKeepTheirTexts(t *testing.T) {
	t.Parallel()
	released, present := map[string]bool{}, map[string]bool{}
	for _, file := range today.shippedFiles(t) {
		addLiterals(present, file)
	}
	for _, file := range latest.shippedFiles(t) {
		for node := range ast.Preorder(file) {
			if isReason(node) {
				addLiterals(released, node)
			}
		}
	}
	if !released[`"is NULL or missing"`] {
		t.Fatalf("makesReason does not find the reasons of release %s", latest.name)
	}
	for text := range released {
		if !present[text] {
			t.Errorf("the reason %s of release %s has changed", text, latest.name)
		}
	}
}

func isReason(node ast.Node) bool {
	switch node := node.(type) {
	case *ast.CallExpr:
		return makesReason.MatchString(types.ExprString(node.Fun))
	case *ast.CompositeLit:
		return node.Type != nil && makesReason.MatchString(types.ExprString(node.Type))
	case *ast.FuncDecl:
		return node.Name.Name == "Why"
	}
	return false
}

func addLiterals(to map[string]bool, root ast.Node) {
	for node := range ast.Preorder(root) {
		if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			to[literal.Value] = true
		}
	}
}

func (v *version) shippedFiles(t *testing.T) (files []*ast.File) {
	for _, p := range v.load(t) {
		if !strings.Contains(p.PkgPath, "test") {
			files = append(files, p.Syntax...)
		}
	}
	return files
}
