package config

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/token"

	"github.com/walferry/walferry/internal/config/input"
)

// The limits of a configuration file; docs/reference/limits.md states them. The YAML parser has none of its own, and its time and memory grow with each of these.
const (
	MaxDepth  = 32 // lists and mappings inside each other
	maxFile   = Size(input.MaxFile)
	maxMarks  = 100_000 // line breaks and punctuation, which bound the number of tokens
	maxValues = 100_000 // with aliases written out
	maxKeys   = 1000    // of one mapping
	maxPath   = 512     // bytes of a key and all keys above it
	maxErrors = 100
)

// CheckSize returns an error if data is too large to be parsed as a configuration.
func CheckSize(data []byte) error {
	if len(data) > int(maxFile) {
		return fmt.Errorf("too large: the limit is %s", maxFile)
	}
	marks := 0
	for _, c := range data {
		if strings.IndexByte("\r\n[]{},:-?&*!|<>%@`'\"", c) >= 0 {
			marks++
		}
	}
	if marks > maxMarks {
		return fmt.Errorf("too large: the limit is %d line breaks and punctuation marks", maxMarks)
	}
	return nil
}

// tokens splits data into YAML tokens. If it exceeds a limit, that is reported, and ok is false.
func (d *document) tokens(data []byte) (tokens token.Tokens, ok bool) {
	tokens = lexer.Tokenize(string(data))
	open := nesting{{}}
	for _, t := range tokens {
		switch l := open.step(t); {
		case l.depth > MaxDepth:
			d.errorAt(positionOf(t), "too deep: the limit is %d levels", MaxDepth)
		case l.keys > maxKeys:
			d.errorAt(positionOf(t), "too large: the limit is %d keys in one mapping", maxKeys)
		case l.path > maxPath:
			d.errorAt(positionOf(t), "too long: the limit is %d bytes for a key with the keys above it", maxPath)
		default:
			continue
		}
		return nil, false
	}
	return tokens, true
}

// level is a list or a mapping that has begun.
type level struct {
	column            int // of its keys or dashes; 0 for a bracket and for the root
	brace             bool
	depth, keys, path int
}

// nesting follows the structure of YAML tokens. Its first level is the root.
type nesting []level

func (n nesting) top() *level { return &n[len(n)-1] }

// step takes the next token, and returns the level that it is in.
func (n *nesting) step(t *token.Token) *level {
	switch t.Type {
	case token.SequenceStartType, token.MappingStartType:
		*n = append(*n, level{brace: t.Type == token.MappingStartType, depth: n.top().depth + 1, path: n.top().path})
	case token.CollectEntryType:
		n.leave(0)
		if n.top().brace {
			n.top().keys = max(n.top().keys, 1) + 1
		}
	case token.SequenceEndType, token.MappingEndType:
		n.leave(0)
		*n = (*n)[:max(1, len(*n)-1)]
	case token.MappingKeyType:
		n.enter(t.Position.Column)
		n.top().keys++
	case token.SequenceEntryType:
		n.enter(t.Position.Column + 1) // a list may be in the column of its key
	case token.MappingValueType:
		key := cmp.Or(t.Prev, t)
		n.enter(max(1, key.Position.Column))
		n.top().keys++
		n.top().path = (*n)[len(*n)-2].path + len(key.Value)
	}
	return n.top()
}

// leave ends the levels that are indented further than column.
func (n *nesting) leave(column int) {
	for n.top().column > column {
		*n = (*n)[:len(*n)-1]
	}
}

// enter continues or begins the level at column.
func (n *nesting) enter(column int) {
	n.leave(max(1, column))
	if outer := *n.top(); outer.column < column {
		if !outer.brace { // the brace was counted
			outer.depth++
		}
		*n = append(*n, level{column: column, depth: outer.depth, path: outer.path})
	}
}
