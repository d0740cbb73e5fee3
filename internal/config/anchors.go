package config

import (
	"strings"

	"github.com/goccy/go-yaml/ast"
)

// extensionPrefix begins the keys of the root that only hold anchors, as in a Compose file.
const extensionPrefix = "x-"

// weight is the size that a YAML value would have if its aliases were written out.
type weight struct{ values, bytes int }

// anchored is a value that has a name.
type anchored struct {
	value  ast.Node
	weight weight
}

// aliases replaces the aliases of a document by the values that they name. Values are shared, not copied, and each alias adds the weight of
// its value to the total. So a file whose aliases multiply is refused before anything walks its expansion.
type aliases struct {
	*document
	anchors map[string]anchored
	total   weight
}

// withoutAliases returns root without anchors, aliases and merge keys, or nil after an error.
func (d *document) withoutAliases(root ast.Node) ast.Node {
	a := aliases{document: d, anchors: map[string]anchored{}}
	root = a.resolve(root)
	if len(d.errs) > 0 {
		return nil
	}
	return root
}

func (a *aliases) resolve(n ast.Node) ast.Node {
	switch n := n.(type) {
	case *ast.AnchorNode:
		name, before := n.Name.GetToken().Value, a.total
		delete(a.anchors, name) // a value cannot contain itself
		value := a.resolve(n.Value)
		a.anchors[name] = anchored{value, weight{a.total.values - before.values, a.total.bytes - before.bytes}}
		return value
	case *ast.AliasNode:
		return a.alias(n)
	case *ast.SequenceNode:
		for i, item := range n.Values {
			n.Values[i] = a.resolve(item)
		}
	case *ast.MappingNode:
		a.mapping(n)
	default:
		text, _ := scalarText(n)
		a.total.bytes += len(text)
	}
	a.total.values++
	return n
}

func (a *aliases) alias(n *ast.AliasNode) ast.Node {
	if len(a.errs) > 0 {
		return n
	}
	named, ok := a.anchors[n.Value.GetToken().Value]
	a.total = weight{a.total.values + named.weight.values, a.total.bytes + named.weight.bytes}
	switch {
	case !ok: // the name is not shown: it may be a password that begins with *
		a.errorAt(position(n), "a value that begins with * is a YAML alias, and no anchor above has its name: if it is a text, put it in quotes")
	case a.total.values > maxValues || a.total.bytes > int(maxFile):
		a.errorAt(position(n), "too large with its aliases written out: the limit is %s and %d values", maxFile, maxValues)
	default:
		return named.value
	}
	return n
}

// mapping resolves the values of n, and replaces << by the entries that it stands for. Keys of n itself win, then those of earlier mappings.
func (a *aliases) mapping(n *ast.MappingNode) {
	var own, merged []*ast.MappingValueNode
	for _, entry := range n.Values {
		if key, ok := a.resolve(entry.Key).(ast.MapKeyNode); ok {
			entry.Key = key
		}
		a.total.values-- // a key is no value
		entry.Value = a.resolve(entry.Value)
		if entry.Key.Type() == ast.MergeKeyType {
			merged = append(merged, a.merged(entry)...)
		} else {
			own = append(own, entry)
		}
	}
	taken := map[string]bool{}
	for _, entry := range own {
		name, _ := scalarText(entry.Key)
		taken[name] = true
	}
	for _, entry := range merged {
		if name, _ := scalarText(entry.Key); !taken[name] {
			own, taken[name] = append(own, entry), true
		}
	}
	n.Values = own
}

// merged returns the entries of the mapping, or the list of mappings, that is the value of a merge key.
func (a *aliases) merged(entry *ast.MappingValueNode) (entries []*ast.MappingValueNode) {
	sources := []ast.Node{entry.Value}
	if list, ok := entry.Value.(*ast.SequenceNode); ok {
		sources = list.Values
	}
	for _, source := range sources {
		if mapping, ok := source.(*ast.MappingNode); ok {
			entries = append(entries, mapping.Values...)
		} else if len(a.errs) == 0 {
			a.errorAt(position(entry.Key), "<< must have a mapping or a list of mappings, such as *defaults, not %s", kind(source))
		}
	}
	return entries
}

// needsQuotes reports whether a line has a value that looks like a text, but has characters with a meaning in YAML.
func needsQuotes(line string) bool {
	_, value, ok := strings.Cut(line, ": ")
	if !ok {
		_, value, _ = strings.Cut(line, "- ")
	}
	line = strings.TrimSpace(value)
	if strings.HasPrefix(line, `"`) { // such as SQL that begins with a quoted name
		_, rest, _ := strings.Cut(line[1:], `"`)
		rest, _, _ = strings.Cut(rest, "#")
		return strings.Trim(rest, " ,]}") != ""
	}
	line, _, _ = strings.Cut(line, " #")
	hasColon := strings.Contains(line, ": ")
	switch {
	case strings.IndexAny(line, "['") == 0:
		return false
	case strings.HasPrefix(line, "{"):
		return !hasColon
	}
	return hasColon || strings.IndexAny(line, "*&!|>@`") == 0
}
