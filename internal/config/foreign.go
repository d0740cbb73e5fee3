package config

import (
	"fmt"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"
)

// ParseYAML reads the YAML file of another program, within the limits of a configuration. It returns the documents as trees of
// map[string]any, []any, string and nil. Its errors name a line, and quote nothing.
func ParseYAML(data []byte) ([]any, error) {
	d, all := &document{}, &ast.SequenceNode{}
	if file := d.documents(data); file != nil {
		for _, doc := range file.Docs {
			if doc.Body != nil {
				all.Values = append(all.Values, doc.Body)
			}
		}
		d.withoutAliases(all) // together, so that the limit is for the file
	}
	if len(d.errs) > 0 {
		last := d.errs[len(d.errs)-1] // a hint follows the error of the parser
		return nil, fmt.Errorf("line %d: %s", last.Line, last.Message)
	}
	documents, ok := tree(all, MaxDepth+1).([]any)
	if !ok {
		return nil, fmt.Errorf("too deep with its aliases written out: the limit is %d levels", MaxDepth)
	}
	return documents, nil
}

// withoutEmptyDocuments removes each --- that only comments separate from the next. The parser would drop the rest of the file in silence.
func withoutEmptyDocuments(all token.Tokens) (tokens token.Tokens) {
	for _, t := range all {
		last := len(tokens) - 1
		switch {
		case t.Type == token.CommentType:
		case t.Type == token.DocumentHeaderType && last >= 0 && tokens[last].Type == t.Type:
			tokens[last] = t
		default:
			tokens = append(tokens, t)
		}
	}
	return tokens
}

// tooDeep stands for a tree that has too many levels.
type tooDeep struct{}

func tree(n ast.Node, levels int) any {
	if text, ok := scalarText(n); ok {
		return text
	}
	switch n := n.(type) {
	case *ast.TagNode:
		return tree(n.Value, levels)
	case *ast.SequenceNode:
		list := make([]any, len(n.Values))
		for i, item := range n.Values {
			if list[i] = below(item, levels); list[i] == (tooDeep{}) {
				return tooDeep{}
			}
		}
		return list
	case *ast.MappingNode:
		object := map[string]any{}
		for _, entry := range n.Values {
			key, _ := scalarText(entry.Key)
			if object[key] = below(entry.Value, levels); object[key] == (tooDeep{}) {
				return tooDeep{}
			}
		}
		return object
	}
	return nil
}

func below(n ast.Node, levels int) any {
	if levels == 0 {
		return tooDeep{}
	}
	return tree(n, levels-1)
}
