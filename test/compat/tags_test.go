package compat

import (
	"fmt"
	"go/ast"
	"go/types"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// structs returns the struct types in the shipped code of v, by their place.
func (v *version) structs(t *testing.T) map[string]*types.Struct {
	all := map[string]*types.Struct{}
	for _, p := range v.load(t) {
		if strings.Contains(p.PkgPath, "demo") || strings.Contains(p.PkgPath, "/test") {
			continue
		}
		for expr, info := range p.TypesInfo.Types {
			if _, ok := expr.(*ast.StructType); ok {
				all[strings.TrimPrefix(p.Fset.Position(expr.Pos()).String(), must(v.dir())(t)+"/")] = info.Type.(*types.Struct)
			}
		}
	}
	return all
}

// eachTagged visits the fields of t that have a name in the tag key, and those within them. A path is like .kafka.tls.enabled.
func eachTagged(t types.Type, key, path string, outer []types.Type, visit func(path string, tag reflect.StructTag)) {
	if slices.Contains(outer, t) {
		return
	}
	outer = append(outer, t)
	switch t := t.Underlying().(type) {
	case interface{ Elem() types.Type }:
		eachTagged(t.Elem(), key, path, outer, visit)
	case *types.Struct:
		for i := range t.NumFields() {
			field, tag := t.Field(i), reflect.StructTag(t.Tag(i))
			switch name, _, _ := strings.Cut(tag.Get(key), ","); {
			case name == "" && field.Embedded():
				eachTagged(field.Type(), key, path, outer, visit)
			case name != "" && name != "-":
				visit(path+"."+name, tag)
				eachTagged(field.Type(), key, path+"."+name, outer, visit)
			}
		}
	}
}

// The binary must accept the released example, which has every key. The tags have the defaults and the possible values.
func TestConfigurationKeys(t *testing.T) {
	t.Parallel()
	example := filepath.Join(must(latest.dir())(t), "walferry.example.yaml")
	keepsFacts(t, func(t *testing.T, v *version) facts {
		f := facts{}
		_, err := output(scratch, must(v.binary())(t), "config", "validate", "--config", example)
		f.add("the example is valid: %t", err == nil)
		for _, s := range v.structs(t) {
			if !strings.Contains(s.String(), `yaml:\"databases`) {
				continue
			}
			eachTagged(s, "yaml", "", nil, func(path string, tag reflect.StructTag) {
				f.add("key %s", path)
				if !strings.Contains(tag.Get("yaml"), ",required") {
					f.add("key %s has the default %q", path, tag.Get("default"))
				}
				for _, value := range strings.Fields(strings.ReplaceAll(tag.Get("enum"), "|", " ")) {
					f.add("key %s may be %s", path, value)
				}
			})
		}
		return f
	}, "the example is valid: true", "key .databases.skip_replicated", "key .kafka.compression may be snappy")
}

// Many fields are printed or stored only in rare states. So for each released struct there must be one, anywhere, that has all of its fields.
func TestDeclaredJSONFields(t *testing.T) {
	t.Parallel()
	objects := func(t *testing.T, v *version) map[string]facts {
		all := map[string]facts{}
		for place, s := range v.structs(t) {
			all[place] = facts{}
			eachTagged(s, "json", "", nil, func(path string, _ reflect.StructTag) { all[place][path] = true })
		}
		return all
	}
	released := objects(t, latest)
	unbroken(t, func(t *testing.T, v *version) (breaks []string) {
		candidates := objects(t, v)
		for place, fields := range released {
			fewest := fields.missingIn(nil)
			for _, candidate := range candidates {
				if missing := fields.missingIn(candidate); len(missing) < len(fewest) {
					fewest = missing
				}
			}
			if len(fewest) > 0 {
				breaks = append(breaks, fmt.Sprintf("fields %s of %s", fewest, place))
			}
		}
		return breaks
	}, "[.waits_for] of internal/health/monitor/status.go", "[.steps.timeout_ns] of saga/progress.go")
}
