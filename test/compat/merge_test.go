package compat

import (
	"cmp"
	"go/ast"
	"go/types"
	"strings"

	"golang.org/x/tools/go/packages"
)

// exportedMark begins the names that count as exported in a merged package.
const exportedMark = "API:"

// merge copies the API of a module into one package, in which internal types are unexported.
//
// apidiff compares types of other packages only by name. Package by package, it would miss a field that is removed from an internal type that
// the API exposes, and it would report a type that has moved and left an alias.
func merge(all []*packages.Package) *types.Package {
	m := merger{types.NewPackage(module, "walferry"), map[*types.Named]*types.Named{}, map[*types.TypeParam]*types.TypeParam{}}
	for _, p := range all {
		for _, name := range p.Types.Scope().Names() {
			if o := p.Types.Scope().Lookup(name); public(o) && !isDeprecated(p, o) {
				m.into.Scope().Insert(m.object(o))
			}
		}
	}
	return m.into
}

// isDeprecated reports whether the comment of o, or that of its group, says so.
func isDeprecated(p *packages.Package, o types.Object) (found bool) {
	for _, file := range p.Syntax {
		ast.Inspect(file, func(n ast.Node) bool {
			if n == nil || o.Pos() < n.Pos() || o.Pos() >= n.End() {
				return false
			}
			var comment *ast.CommentGroup
			switch n := n.(type) {
			case *ast.FuncDecl:
				comment = n.Doc
			case *ast.GenDecl:
				comment = n.Doc
			case *ast.TypeSpec:
				comment = n.Doc
			case *ast.ValueSpec:
				comment = n.Doc
			}
			found = found || strings.Contains(comment.Text(), "Deprecated: ")
			return true
		})
	}
	return found
}

func public(o types.Object) bool {
	path := o.Pkg().Path() + "/"
	return o.Exported() && o.Pkg().Name() != "main" && !strings.Contains(path, "/internal/") && !strings.HasPrefix(path, module+"/test/")
}

func mergedName(o types.Object) string {
	name := strings.TrimPrefix(o.Pkg().Path(), module+"/") + "." + o.Name()
	if public(o) {
		return exportedMark + name
	}
	return name
}

type merger struct {
	into   *types.Package
	copies map[*types.Named]*types.Named

	parameters map[*types.TypeParam]*types.TypeParam // of generic functions; each belongs to one signature
}

func (m merger) object(o types.Object) types.Object {
	name, t := mergedName(o), m.copy(o.Type())
	switch o := o.(type) {
	case *types.Const:
		return types.NewConst(0, m.into, name, t, o.Val())
	case *types.Var:
		return types.NewVar(0, m.into, name, t)
	case *types.Func:
		return types.NewFunc(0, m.into, name, t.(*types.Signature))
	}
	if named, ok := t.(*types.Named); ok && named.Obj().Name() == name {
		return named.Obj()
	}
	return types.NewAlias(types.NewTypeName(0, m.into, name, nil), t).Obj()
}

func (m merger) copy(t types.Type) types.Type {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		return m.named(t)
	case *types.TypeParam:
		return cmp.Or(m.parameters[t], t)
	case *types.Pointer:
		return types.NewPointer(m.copy(t.Elem()))
	case *types.Slice:
		return types.NewSlice(m.copy(t.Elem()))
	case *types.Array:
		return types.NewArray(m.copy(t.Elem()), t.Len())
	case *types.Map:
		return types.NewMap(m.copy(t.Key()), m.copy(t.Elem()))
	case *types.Chan:
		return types.NewChan(t.Dir(), m.copy(t.Elem()))
	case *types.Signature:
		return m.signature(nil, t)
	case *types.Struct:
		var fields []*types.Var
		for f := range t.Fields() {
			fields = append(fields, types.NewField(0, m.into, f.Name(), m.copy(f.Type()), f.Embedded()))
		}
		return types.NewStruct(fields, nil)
	case *types.Interface:
		var methods []*types.Func
		for f := range t.Methods() {
			methods = append(methods, types.NewFunc(0, m.into, f.Name(), m.signature(nil, f.Signature())))
		}
		return types.NewInterfaceType(methods, nil)
	default:
		return t
	}
}

// named copies a type of this repository. Generic types and those of dependencies stay, and are compared by name.
func (m merger) named(t *types.Named) *types.Named {
	if p := t.Obj().Pkg(); p == nil || !strings.HasPrefix(p.Path(), module) || t.TypeParams().Len() > 0 {
		return t
	}
	if c := m.copies[t]; c != nil {
		return c
	}
	c := types.NewNamed(types.NewTypeName(0, m.into, mergedName(t.Obj()), nil), nil, nil)
	m.copies[t] = c
	c.SetUnderlying(m.copy(t.Underlying()))
	for f := range t.Methods() {
		receiver := types.NewParam(0, m.into, "", m.copy(f.Signature().Recv().Type()))
		c.AddMethod(types.NewFunc(0, m.into, f.Name(), m.signature(receiver, f.Signature())))
	}
	return c
}

func (m merger) signature(receiver *types.Var, s *types.Signature) *types.Signature {
	var parameters []*types.TypeParam
	for p := range s.TypeParams().TypeParams() {
		m.parameters[p] = types.NewTypeParam(types.NewTypeName(0, m.into, p.Obj().Name(), nil), p.Constraint())
		parameters = append(parameters, m.parameters[p])
	}
	tuple := func(t *types.Tuple) *types.Tuple {
		var vars []*types.Var
		for v := range t.Variables() {
			vars = append(vars, types.NewParam(0, m.into, "", m.copy(v.Type())))
		}
		return types.NewTuple(vars...)
	}
	return types.NewSignatureType(receiver, nil, parameters, tuple(s.Params()), tuple(s.Results()), s.Variadic())
}
