package debezium

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"
)

// HasGroup reports whether a value of route.topic.regex has a group with that name. An empty regex stands for the default.
func HasGroup(regex, name string) bool {
	return strings.Contains(cmp.Or(regex, anyValue), "(?<"+name+">")
}

// route sets o.Topic and o.Rename. If the regex matches the whole value, its first match is replaced. Otherwise the value is the topic.
func (o *Options) route(regex, replacement string, fail func(key, problem string)) {
	o.Topic = "{aggregatetype}"
	re, err := regexp.Compile(regex)
	whole, wholeErr := regexp.Compile("^(?:" + regex + ")$")
	if err != nil || wholeErr != nil {
		fail(TopicRegex, "must be a regular expression without lookaround, backreferences and possessive quantifiers")
		return
	}
	template, ok := translate(re, replacement)
	if !ok {
		fail(TopicReplacement, "must consist of a-z A-Z 0-9 . _ - and groups of "+TopicRegex+", as $1 or ${name}")
		return
	}
	rename := func(value string) string {
		if !whole.MatchString(value) {
			return value
		}
		match := re.FindStringSubmatchIndex(value)
		return string(re.ExpandString(nil, template, value, match)) + value[match[1]:]
	}
	if regex == anyValue { // a template also tells commands such as `walferry doctor` which topics there can be
		o.Topic = rename(o.Topic)
	} else {
		o.Rename = rename
	}
}

// replacementPart matches a named group, a numbered group, or literal text at the start of a replacement in Java's syntax.
var replacementPart = regexp.MustCompile(`^(?:\$\{(\w+)\}|\$(\d{1,9})|\\?([\w.-]+))`)

// translate converts a replacement from Java's syntax to that of regexp.Regexp.Expand.
func translate(re *regexp.Regexp, java string) (template string, ok bool) {
	for java != "" {
		part := replacementPart.FindStringSubmatch(java)
		if part == nil {
			return "", false
		}
		java = java[len(part[0]):]
		group, text := re.SubexpIndex(part[1]), part[3]
		for n := range len(part[2]) { // Java takes as many digits as still give the number of a group
			if number, _ := strconv.Atoi(part[2][:n+1]); number <= re.NumSubexp() {
				group, text = number, part[2][n+1:]
			}
		}
		if group >= 0 {
			text = "${" + strconv.Itoa(group) + "}" + text
		} else if text == "" {
			return "", false
		}
		template += text
	}
	return template, true
}
