package deployment

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source/configchange"
)

// Catalog is what a Postgres database shows of its deployments, without any store.
type Catalog struct {
	SystemID     string
	Readers      []configchange.Reader // the slots have no Names
	Publications []string
	Slots        []string              // of all databases of the server
	Missing      []configchange.Reader // the slots that a comment is about, and that the server does not have
	Forbidden    []string              // as in configchange.Deployment
}

// StateLabel begins the line of a publication's comment that names the kind of broker with a slot's checkpoint. It does not begin with
// readers.NoteLabel, because the SQL of `walferry init --print` replaces those lines.
func StateLabel(slot string) string { return "slot " + slot + " has its checkpoint in " }

const catalogSQL = `/* walferry:deployments */ select (select system_identifier::text from pg_catalog.pg_control_system()),
	exists (select from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
		where nspname = 'walferry_poll' and relname = 'pollers' and has_schema_privilege(s.oid, 'USAGE') and has_table_privilege(c.oid, 'SELECT'))`

const slotsSQL = `/* walferry:deployments */ select coalesce(json_agg(slot_name), '[]'),
		coalesce(json_agg(json_build_object('Slot', slot_name, 'Active', active, 'Lost', wal_status = 'lost') order by slot_name)
			filter (where database = current_database() and not temporary), '[]')
	from pg_catalog.pg_replication_slots`

const publicationsSQL = `/* walferry:deployments */ select coalesce(json_object_agg(pubname, json_build_object(
		'Comment', obj_description(p.oid, 'pg_publication'),
		'Tables', array(select nspname || '.' || relname from pg_catalog.pg_publication_rel join pg_catalog.pg_class c on c.oid = prrelid
			join pg_catalog.pg_namespace s on s.oid = relnamespace where prpubid = p.oid and not puballtables))), '{}')
	from pg_catalog.pg_publication p`

const pollersSQL = `/* walferry:pollers */ select coalesce(json_agg(json_build_object('Names', array[name], 'Active', expires > now(),
		'Tables', array(select key from jsonb_each(progress) where value @> '{"polled": true}'),
		'Deletes', array(select key from jsonb_each(progress) where value @> '{"polled": true, "way": {"by": "delete"}}')) order by name), '[]')
	from walferry_poll.pollers where switched is null`

// ReadCatalog needs no right. It misses the pollers, the slots or the publications if the role may not read them.
func ReadCatalog(ctx context.Context, db database.DB, conn *pgx.Conn) (*Catalog, error) {
	var (
		c              Catalog
		slots, pollers []configchange.Reader
		publications   map[string]publication
		seesPollers    bool
	)
	listIfAllowed := func(objects, sql string, into ...any) error {
		err := conn.QueryRow(ctx, sql).Scan(into...)
		if match.SQLState(pgerrcode.InsufficientPrivilege)(err) {
			c.Forbidden = append(c.Forbidden, objects)
			return nil
		}
		return err
	}
	err := conn.QueryRow(ctx, catalogSQL).Scan(&c.SystemID, &seesPollers)
	if err == nil {
		err = listIfAllowed("replication slots", slotsSQL, &c.Slots, &slots)
	}
	if err == nil {
		err = listIfAllowed("publications", publicationsSQL, &publications)
	}
	if err == nil && seesPollers {
		err = conn.QueryRow(ctx, pollersSQL).Scan(&pollers)
	}
	if err != nil {
		return nil, fmt.Errorf("look for the deployments of walferry in the database: %w", err)
	}
	c.Publications = slices.Sorted(maps.Keys(publications))
	neighbours := db.Neighbours()
	for _, r := range slots {
		for _, name := range c.Publications {
			if r.Publication == "" || name == db.Database.Publication { // the comment of a former publication is out of date
				publications[name].describe(&r, name)
			}
		}
		r.InFile = slices.ContainsFunc(neighbours, func(other config.Database) bool { return other.Slot == r.Slot })
		c.Readers = append(c.Readers, r)
	}
	for _, r := range pollers {
		r.InFile = slices.Contains(config.Names(neighbours), r.Names[0])
		c.Readers = append(c.Readers, r)
	}
	for _, name := range c.Publications {
		c.Missing = append(c.Missing, publications[name].readersExcept(c.Slots, name)...)
	}
	return &c, nil
}

type publication struct {
	Comment string
	Tables  []string // that it lists by name
}

// readersExcept returns the other slots that the comment of the publication with that name is about.
func (p publication) readersExcept(slots []string, name string) (others []configchange.Reader) {
	for line := range strings.SplitSeq(p.Comment, "\n") {
		slot, _, _ := strings.Cut(strings.TrimPrefix(line, "slot "), " ")
		if strings.HasPrefix(line, readers.TablesLabel(slot)) && !slices.Contains(slots, slot) {
			r := configchange.Reader{Slot: slot}
			p.describe(&r, name)
			others = append(others, r)
		}
	}
	return others
}

// describe adds to r what `walferry init` has noted about its slot in the comment of the publication with that name.
func (p publication) describe(r *configchange.Reader, name string) {
	for line := range strings.SplitSeq(p.Comment, "\n") {
		if list, ok := strings.CutPrefix(line, readers.TablesLabel(r.Slot)); ok {
			r.Publication = name
			r.Tables = p.presentNames(list)
		}
		if list, ok := strings.CutPrefix(line, readers.NoteLabel(r.Slot)+"messages: "); ok {
			_ = json.Unmarshal([]byte(list), &r.Prefixes) // a line that somebody has edited names no prefix
		}
		if kind, ok := strings.CutPrefix(line, StateLabel(r.Slot)); ok {
			r.StateIn = kind
		}
	}
}

// presentNames returns the tables in a noted list. If one may have been renamed since, any table of the publication may be that one.
func (p publication) presentNames(list string) []string {
	var noted []string
	_ = json.Unmarshal([]byte(list), &noted) // a line that somebody has edited names no table
	isGone := func(table string) bool { return !strings.Contains(table, "*") && !slices.Contains(p.Tables, table) }
	if slices.ContainsFunc(noted, isGone) {
		noted = append(noted, p.Tables...)
	}
	slices.Sort(noted)
	return slices.Compact(noted)
}
