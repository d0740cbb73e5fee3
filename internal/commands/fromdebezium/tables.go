package fromdebezium

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"
)

const tableList = "table.include.list"

// tables returns the names and patterns of the outbox tables. There may be none if logical messages are events.
func (im *importer) tables(messages bool) ([]string, error) {
	list, schemas := im.take(tableList, "table.whitelist"), im.take("schema.include.list", "schema.whitelist")
	if list == "" && im.excludesAll() {
		if !messages {
			return nil, errors.New("the connector excludes all tables, and transforms has no DecodeLogicalDecodingMessageContent: it publishes no events")
		}
		return nil, nil
	}
	if list == "" {
		im.differsf("%s is not set, and the tables named outbox are assumed: list your outbox tables", tableList)
		list = "(" + strings.NewReplacer(",", "|", " ", "").Replace(cmp.Or(schemas, "public")) + ").outbox"
	}
	tables, err := im.patterns(tableList, list)
	if err != nil {
		return nil, err
	}
	var outboxes []string
	for _, table := range tables {
		switch {
		case messages && !strings.ContainsAny(table, ".*"):
			im.differsf("%s: %s has no schema, so it matches no table in Debezium, and is left out", tableList, table)
		case len(tables) == 1 && !messages || !im.isHousekeeping(table):
			outboxes = append(outboxes, im.table(table, schemas))
		}
	}
	if len(outboxes) > 0 {
		im.notef("%s: Debezium ignores case, but walferry does not: spell each name and pattern as the catalog does, "+
			"such as public.OutboxMessages", tableList)
	}
	return outboxes, nil
}

// table completes a name or pattern, and reports how it may differ from Debezium's.
func (im *importer) table(spelled, schemas string) string {
	table := strings.ReplaceAll(spelled, `"`, "")
	if table != spelled || !strings.ContainsAny(table, ".*") {
		im.differsf("%s: Debezium matches schema.table without quotes, so %s may match nothing there; walferry publishes it", tableList, spelled)
	}
	if !strings.Contains(table, ".") && strings.Contains(table, "*") {
		if strings.HasPrefix(table, "*") { // from .*outbox
			table = "*." + table
		} else { // from public.*
			table = strings.Replace(table, "*", ".*", 1)
		}
		im.differsf("%s does not show where the schema ends, and %s is assumed: check that it matches all your outbox tables", tableList, table)
	}
	if schema, _, _ := strings.Cut(table, "."); schemas != "" && strings.Contains(schema, "*") {
		im.differsf("schema.include.list does not restrict the pattern %s: list the schemas' tables", table)
	}
	if letters := variable.ReplaceAllString(table, ""); letters != strings.ToLower(letters) && strings.Contains(table, "*") {
		im.differsf("%s: Debezium ignores case, but the pattern %s does not: spell it as the catalog does", tableList, table)
	}
	return table
}

var everything = regexp.MustCompile(`(^|,)\s*\^?\(?\.[*+]\)?(\\?\.\(?\.[*+]\)?)?\$?\s*(,|$)`)

// excludesAll reports whether a list of excluded tables or schemas matches any name. If so, it is translated.
func (im *importer) excludesAll() bool {
	for _, key := range []string{"table.exclude.list", "table.blacklist", "schema.exclude.list", "schema.blacklist"} {
		if everything.MatchString(im.settings[key]) {
			im.take(key)
			return true
		}
	}
	return false
}

var (
	housekeepingName = regexp.MustCompile(`(?i)\._*((debezium|dbz|cdc)_?)?(heartbeat|signal)s?(_table)?$`)
	writtenTable     = regexp.MustCompile(`(?i)\b(?:insert\s+into|update)\s+([\w."]+)`)
	deletesRows      = regexp.MustCompile(`(?i)\b(delete\s+from|truncate)\b`)
)

// noteCleanUp says what replaces a heartbeat that deletes old rows.
func (im *importer) noteCleanUp() {
	if deletesRows.MatchString(im.settings["heartbeat.action.query"]) {
		im.notef("heartbeat.action.query deletes rows, and walferry does not run it: to delete old outbox rows, add keep: 7d to the database")
	}
}

// isHousekeeping reports whether a table is listed only for Debezium's signals or heartbeats. Heartbeats may be written to an outbox too, so
// the query alone does not tell. If the settings do not confirm what the name suggests, that is a difference.
func (im *importer) isHousekeeping(table string) bool {
	_, bare, _ := strings.Cut(table, ".")
	written := slices.ContainsFunc(writtenTable.FindAllStringSubmatch(im.settings["heartbeat.action.query"], -1), func(match []string) bool {
		name := strings.ReplaceAll(match[1], `"`, "")
		return strings.EqualFold(name, table) || strings.EqualFold(name, bare)
	})
	switch named := housekeepingName.MatchString(table); {
	case strings.EqualFold(im.settings["signal.data.collection"], table), written && named:
		im.notef("%s: %s is left out, because it is for Debezium's signals or heartbeats", tableList, table)
		return true
	case named:
		im.differsf("%s: %s is left out, because its name is that of a table for Debezium's signals or heartbeats: add it if it is an outbox", tableList, table)
		return true
	case written:
		im.differsf("heartbeat.action.query writes to %s, and walferry does not run it: remove that table unless it is an outbox", table)
	}
	return false
}
