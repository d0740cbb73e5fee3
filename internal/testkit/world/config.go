package world

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
)

// defaults has one entry in each list, with the default of each key. No test uses its values for the keys that have no default.
const defaults = `
databases: [{name: unused, dsn: 'postgres://unused/unused', slot: unused, publication: unused, outbox: [{table: unused}], messages: {prefix: unused}}]
kafka: {brokers: 'unused:1'}`

// ConfigFile writes the world's configuration for the binary: each key of Cfg that does not have its default. admin is the admin address, "" for
// none, so that tests can run side by side.
func (w *World) ConfigFile(admin string) string {
	w.T.Helper()
	cfg := *w.Cfg
	cfg.Admin.Listen, cfg.Log.Format, cfg.Databases = admin, "json", slices.Clone(cfg.Databases)
	for i, db := range cfg.Databases {
		cfg.Databases[i].Outbox = slices.Concat(db.Outbox, db.Patterns)
	}
	return WriteFile(w.T, strings.Join(yamlOf(reflect.ValueOf(cfg), reflect.ValueOf(*ParseConfig(w.T, defaults))), "\n")+"\n")
}

// yamlOf returns the lines of YAML for the keys in which a section of the configuration differs from the usual one.
func yamlOf(section, usual reflect.Value) (lines []string) {
	for i := range section.NumField() {
		field, value := section.Type().Field(i), section.Field(i)
		key, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		switch {
		case key == "" && field.Anonymous:
			lines = append(lines, yamlOf(value, usual.Field(i))...)
		case key != "" && !reflect.DeepEqual(value.Interface(), usual.Field(i).Interface()):
			lines = append(lines, entryOf(key, value, usual.Field(i))...)
		}
	}
	return lines
}

func entryOf(key string, value, usual reflect.Value) []string {
	var below []string
	switch v := value.Interface().(type) {
	case config.Columns:
		for role, column := range v {
			below = append(below, fmt.Sprintf("%s: %q", decode.Roles[role].Name, column))
		}
	case []config.Messages:
		if len(v) == 1 { // only an entry that is not in a list can have an empty prefix
			return entryOf(key, value.Index(0), usual.Index(0))
		}
		below = listOf(value, usual)
	default:
		switch value = reflect.Indirect(value); value.Kind() {
		case reflect.Struct:
			below = yamlOf(value, usual)
		case reflect.Slice:
			below = listOf(value, usual)
		case reflect.Map:
			for name, text := range value.Seq2() {
				below = append(below, scalarOf(name)+": "+scalarOf(text))
			}
		default:
			return []string{key + ": " + scalarOf(value)}
		}
	}
	if len(below) == 0 {
		return nil
	}
	return append([]string{key + ":"}, indent("  ", below)...)
}

func listOf(list, usual reflect.Value) (lines []string) {
	for _, item := range list.Seq2() {
		if item.Kind() == reflect.Struct {
			lines = append(lines, indent("- ", yamlOf(item, usual.Index(0)))...)
		} else {
			lines = append(lines, "- "+scalarOf(item))
		}
	}
	return lines
}

func scalarOf(value reflect.Value) string {
	if value.Kind() == reflect.String {
		return strconv.Quote(value.String()) // fmt would hide a secret
	}
	return fmt.Sprint(value.Interface())
}

// indent puts first before the first line, and two blanks before the others.
func indent(first string, lines []string) []string {
	for i := range lines {
		lines[i], first = first+lines[i], "  "
	}
	return lines
}
