package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// This file evaluates the little SQL that polling's queries consist of. So the simulation runs the real conditions of windows and of the lease.
// It knows no NULL in conditions, no plans and no locks: the tests with real servers cover those. Anything else is an sqlError.

// sqlError is the value of a panic that aborts a transaction.
type sqlError struct{ code, message string }

const notModelled = "0A999"

// tuple is a row by the names of its columns. A value is an int64, a string, a bool, a []any or nil.
type tuple map[string]any

// scope is what an expression sees.
type scope struct {
	row   tuple
	group []tuple // what aggregates see
}

type expression func(*scope) any

// catalog gives names their meaning.
type catalog interface {
	relation(name string) []tuple
	function(name string, arguments []any) any
}

// parser compiles a statement.
type parser struct {
	catalog    catalog
	tokens     []string
	aggregates bool // the present select list has one
}

func newParser(c catalog, sql string) *parser {
	p := &parser{catalog: c}
	inName := func(b byte) bool {
		return b == '_' || b == '.' || b == '"' || '0' <= b && b <= '9' || 'a' <= b|0x20 && b|0x20 <= 'z'
	}
	for sql = strings.TrimSpace(sql); sql != ""; sql = strings.TrimSpace(sql) {
		n := 1
		switch {
		case sql[0] == '\'':
			for n = 0; n < len(sql) && sql[n] == '\''; {
				n += 2 + strings.IndexByte(sql[n+1:], '\'')
			}
			p.tokens, sql = append(p.tokens, sql[:n]), sql[n:]
			continue
		case inName(sql[0]):
			for n < len(sql) && inName(sql[n]) {
				n++
			}
		case len(sql) > 1 && slices.Contains([]string{"::", ">=", "<=", "<>", "[]"}, sql[:2]):
			n = 2
		}
		p.tokens, sql = append(p.tokens, strings.ToLower(strings.ReplaceAll(sql[:n], `"`, ""))), sql[n:]
	}
	return p
}

func unquote(literal string) string { return strings.ReplaceAll(literal[1:len(literal)-1], "''", "'") }

func (p *parser) peek() string {
	if len(p.tokens) == 0 {
		return ""
	}
	return p.tokens[0]
}

func (p *parser) next() string {
	token := p.peek()
	p.expect(token)
	return token
}

// accept passes the tokens if they come next.
func (p *parser) accept(tokens ...string) bool {
	if len(p.tokens) < len(tokens) || !slices.Equal(p.tokens[:len(tokens)], tokens) {
		return false
	}
	p.tokens = p.tokens[len(tokens):]
	return true
}

func (p *parser) expect(tokens ...string) {
	if !p.accept(tokens...) {
		panic(sqlError{notModelled, fmt.Sprintf("want %q before %q", tokens, p.tokens)})
	}
}

// skipToClose passes the tokens up to and with the parenthesis that closes the open one.
func (p *parser) skipToClose() {
	for depth := 1; depth > 0; {
		depth += map[string]int{"(": 1, ")": -1}[p.next()]
	}
}

// query is a SELECT.
type query struct {
	names      []string
	list       []expression
	aggregates bool
	from       []tuple
	where      expression
	order      expression
	limit      int
}

// query compiles what follows the word select.
func (p *parser) query() *query {
	q := &query{from: []tuple{nil}, where: constant(true), limit: -1}
	p.aggregates = false
	for more := p.peek() != "from"; more; more = p.accept(",") {
		name := columnOf(p.peek())
		q.list, q.aggregates = append(q.list, p.expression()), q.aggregates || p.aggregates
		if p.accept("as") {
			name = p.next()
		}
		q.names = append(q.names, name)
	}
	if p.accept("from") {
		q.from = p.from()
	}
	if p.accept("where") {
		q.where = p.expression()
	}
	if p.accept("order", "by") {
		q.order = p.expression()
	}
	if p.accept("limit") {
		q.limit, _ = strconv.Atoi(p.next())
	}
	p.aggregates = false
	return q
}

// from returns the rows of a relation, or of a call of unnest. The column of that has the name of its alias, or else is * and has all values of a row.
func (p *parser) from() (rows []tuple) {
	name := p.next()
	if name != "unnest" {
		if p.accept("as") || len(p.peek()) == 1 && p.peek() != ")" {
			p.next()
		}
		return p.catalog.relation(name)
	}
	values := transpose(evaluate(p.arguments(), nil))
	if p.peek() == ")" {
		for _, row := range values {
			rows = append(rows, tuple{"*": row})
		}
		return rows
	}
	alias := p.next()
	for _, row := range values {
		rows = append(rows, tuple{alias: row[0]})
	}
	return rows
}

// transpose returns the first elements of the arrays, then the second ones, and so on.
func transpose(arrays []any) (rows [][]any) {
	for i := range arrays[0].([]any) {
		var row []any
		for _, array := range arrays {
			row = append(row, array.([]any)[i])
		}
		rows = append(rows, row)
	}
	return rows
}

func (q *query) run() (rows [][]any) {
	var found []tuple
	s := &scope{}
	for _, s.row = range q.from {
		if q.where(s).(bool) {
			found = append(found, s.row)
		}
	}
	if q.aggregates {
		return [][]any{evaluate(q.list, &scope{group: found})}
	}
	if q.order != nil {
		slices.SortFunc(found, func(a, b tuple) int { return compare(q.order(&scope{row: a}), q.order(&scope{row: b})) })
	}
	if q.limit >= 0 {
		found = found[:min(len(found), q.limit)]
	}
	for _, s.row = range found {
		rows = append(rows, evaluate(q.list, s))
	}
	return rows
}

// update compiles and runs what follows the word update, and returns the rows that it has changed.
func (p *parser) update() (changed []tuple) {
	rows, set := p.catalog.relation(p.next()), map[string]expression{}
	for p.expect("set"); !p.accept("where"); p.accept(",") {
		name := p.next()
		p.expect("=")
		set[name] = p.expression()
	}
	where := p.expression()
	for _, row := range rows {
		if s := (&scope{row: row}); where(s).(bool) {
			for name, value := range set {
				row[name] = value(s)
			}
			changed = append(changed, row)
		}
	}
	return changed
}

func (p *parser) expression() expression {
	left := p.conjunction()
	if !p.accept("or") {
		return left
	}
	right := p.expression()
	return func(s *scope) any { return left(s).(bool) || right(s).(bool) }
}

func (p *parser) conjunction() expression {
	left := p.comparison()
	if !p.accept("and") {
		return left
	}
	right := p.conjunction()
	return func(s *scope) any { return left(s).(bool) && right(s).(bool) }
}

// comparisons has, for each operator, the results of compare that make it true.
var comparisons = map[string][]int{"=": {0}, "<>": {-1, 1}, "<": {-1}, "<=": {-1, 0}, ">": {1}, ">=": {0, 1}}

func (p *parser) comparison() expression {
	if p.accept("not") {
		inner := p.comparison()
		return func(s *scope) any { return !inner(s).(bool) }
	}
	left := p.arithmetic()
	switch results := comparisons[p.peek()]; {
	case p.accept("is", "true"):
	case p.accept("is", "null"):
		return func(s *scope) any { return left(s) == nil }
	case p.accept("between"):
		low := p.arithmetic()
		p.expect("and")
		high := p.arithmetic()
		return func(s *scope) any { return compare(left(s), low(s)) >= 0 && compare(left(s), high(s)) <= 0 }
	case p.accept("=", "any"):
		array := p.primary()
		return func(s *scope) any { return slices.Contains(array(s).([]any), left(s)) }
	case p.accept("not", "in", "(", "select"):
		rows := p.query().run()
		p.expect(")")
		return func(s *scope) any {
			values := left(s).([]any)
			return !slices.ContainsFunc(rows, func(row []any) bool { return slices.Equal(row[0].([]any), values) })
		}
	case results != nil:
		p.next()
		right := p.arithmetic()
		return func(s *scope) any { return slices.Contains(results, compare(left(s), right(s))) }
	}
	return left
}

func compare(a, b any) int {
	if n, ok := a.(int64); ok {
		return cmp.Compare(n, b.(int64))
	}
	return cmp.Compare(a.(string), b.(string))
}

// arithmetic knows one operator at a time.
func (p *parser) arithmetic() expression {
	left, operator := p.cast(), p.peek()
	if !p.accept("+") && !p.accept("*") && !p.accept("/") {
		return left
	}
	right := p.cast()
	return func(s *scope) any {
		switch a, b := left(s).(int64), right(s).(int64); {
		case operator == "+":
			return a + b
		case operator == "*":
			return a * b
		case b != 0:
			return a / b
		}
		panic(sqlError{"22012", "division by zero"})
	}
}

func (p *parser) cast() expression {
	isLiteral := strings.HasPrefix(p.peek(), "'")
	e := p.primary()
	for p.accept("::") {
		inner, kind := e, p.next()
		e = func(s *scope) any { return p.convert(inner(s), kind) }
		if p.accept("[]") {
			e = func(s *scope) any { return p.array(inner(s).(string), kind) }
		}
	}
	if isLiteral {
		return constant(e(nil))
	}
	return e
}

func (p *parser) convert(value any, kind string) any {
	switch kind {
	case "text", "tid", "pg_snapshot":
		return fmt.Sprint(value)
	case "regclass":
		return p.catalog.function("to_regclass", []any{value})
	}
	switch value := value.(type) {
	case bool:
		return map[bool]int64{true: 1}[value]
	case string:
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil {
			panic(sqlError{"22P02", err.Error()})
		}
		return n
	}
	return value
}

func (p *parser) array(text, kind string) []any {
	values, separator := []any{}, ","
	if kind == "tid" {
		separator = `","`
	}
	for element := range strings.SplitSeq(strings.Trim(text, `{}"`), separator) {
		if element != "" {
			values = append(values, p.convert(element, kind))
		}
	}
	return values
}

func constant(value any) expression { return func(*scope) any { return value } }

func (p *parser) primary() expression {
	switch {
	case p.accept("exists", "(", "select"):
		return p.subquery(func(rows [][]any) any { return len(rows) > 0 })
	case p.accept("array", "(", "select"):
		return p.subquery(func(rows [][]any) any { return append([]any{}, slices.Concat(rows...)...) })
	case p.accept("(", "select", "json_object_agg"): // a look at the catalog
		p.skipToClose()
		return constant(p.catalog.function("json_object_agg", nil))
	case p.accept("extract", "(", "epoch", "from", "now", "(", ")", ")"):
		return constant(p.catalog.function("clock_timestamp", nil).(int64) / 1e6)
	case p.accept("interval"):
		return constant(1000 * p.convert(strings.TrimSuffix(unquote(p.next()), " ms"), "bigint").(int64))
	case p.peek() == "(":
		list := p.arguments()
		if len(list) == 1 {
			return list[0]
		}
		return func(s *scope) any { return evaluate(list, s) }
	}
	switch token := p.next(); {
	case token[0] == '\'':
		return constant(unquote(token))
	case '0' <= token[0] && token[0] <= '9':
		return constant(p.convert(token, "bigint"))
	case token == "true", token == "false":
		return constant(token == "true")
	case token == "null":
		return constant(nil)
	case p.peek() == "(":
		return p.call(token)
	default:
		return column(columnOf(token))
	}
}

// subquery compiles a query that refers to no outer row, so it runs once.
func (p *parser) subquery(result func(rows [][]any) any) expression {
	q := p.query()
	p.expect(")")
	return constant(result(q.run()))
}

func columnOf(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

func column(name string) expression {
	return func(s *scope) any {
		value, ok := s.row[name]
		if !ok {
			panic(sqlError{notModelled, "no column " + name})
		}
		return value
	}
}

func (p *parser) call(name string) expression {
	arguments := p.arguments()
	if name != "count" && name != "min" && name != "max" {
		return func(s *scope) any { return p.catalog.function(name, evaluate(arguments, s)) }
	}
	p.aggregates = true
	return func(s *scope) (result any) {
		if name == "count" {
			return int64(len(s.group))
		}
		for _, row := range s.group {
			if value := arguments[0](&scope{row: row}); result == nil || compare(value, result) < 0 == (name == "min") {
				result = value
			}
		}
		return result
	}
}

func (p *parser) arguments() (list []expression) {
	for p.expect("("); !p.accept(")"); p.accept(",") {
		list = append(list, p.expression())
	}
	return list
}

func evaluate(list []expression, s *scope) []any {
	values := make([]any, len(list))
	for i, e := range list {
		values[i] = e(s)
	}
	return values
}
