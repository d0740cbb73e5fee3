package config

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/goccy/go-yaml/ast"

	"github.com/walferry/walferry/internal/route"
)

// endpoint points to one of several addresses of a destination, such as a Webhook. An event goes to the first that takes its topic.
type endpoint[T any] interface {
	*T
	Key() string
	setKey(path string)
	patterns() []string
}

// bindEndpoints decodes a list of endpoints, which messages call key. A single one needs no list. Without any, *into stays nil.
func bindEndpoints[List ~[]T, T any, P endpoint[T]](d binder, n ast.Node, path, key string, into **List) {
	var all List
	if n.Type() == ast.SequenceType || n.Type() == ast.NullType {
		d.list(n, path, reflect.ValueOf(&all).Elem())
		for i := range all {
			P(&all[i]).setKey(fmt.Sprintf("%s[%d]", key, i))
		}
	} else {
		all = List{defaults[T]()}
		d.mapping(n, path, reflect.ValueOf(all).Index(0))
	}
	if len(all) > 0 {
		*into = &all
	}
}

// checkTopics refuses a pattern of e that can get no event.
func checkTopics[T any, P endpoint[T]](d *document, e P, earlier []T) {
	patterns := e.patterns()
	if len(patterns) == 0 {
		patterns = []string{"*"}
	}
	for _, pattern := range patterns {
		d.patternSyntax(e.Key()+".topics", pattern)
		switch i := slices.IndexFunc(earlier, func(other T) bool { return route.Allows(P(&other).patterns(), pattern) }); {
		case pattern == "":
			d.errorf(e.Key()+".topics", "must have no empty pattern")
		case i >= 0:
			d.errorf(e.Key(), "would get no event of %s, because %s takes them: an event goes only to the first that matches",
				show(pattern), P(&earlier[i]).Key())
		}
	}
}
