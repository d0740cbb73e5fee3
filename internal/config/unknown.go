package config

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// unknownKey is a key that its section does not have. The advice depends on the rest of the file, so it is added to the error after binding.
type unknownKey struct {
	err     *Error
	name    string
	section string   // its YAML path
	valid   []string // the keys of that section
}

// reportUnknown adds the error for an unknown key, without advice.
func (d *document) reportUnknown(at node, key unknownKey) {
	if len(d.errs) == maxErrors {
		return
	}
	d.errorAt(at, "unknown key %s in %s", show(key.name), cmp.Or(key.section, theFile))
	key.err = d.errs[len(d.errs)-1]
	d.unknown = append(d.unknown, key)
}

// adviseOnUnknown completes the errors of reportUnknown.
func (d *document) adviseOnUnknown() {
	for _, key := range d.unknown {
		key.err.Message += ": " + d.adviceOn(key)
	}
}

// adviceOn names the place of a misplaced key. For any other key, it lists the valid ones.
func (d *document) adviceOn(key unknownKey) string {
	list := "valid keys: " + strings.Join(key.valid, ", ")
	similar := nearest(key.name, key.valid)
	if strings.EqualFold(key.name, "ssl") && slices.Contains(key.valid, "tls") { // its name in other clients; the nearest key is sasl
		similar = "tls"
	}
	question := fmt.Sprintf("did you mean %q? ", similar)
	places := d.placesOf(key)
	place := "its place is " + strings.Join(places, " or ")
	switch {
	case len(places) == 0 && similar == "":
		return list
	case len(places) == 0:
		return question + list
	case isNear(key.name, similar, 1):
		return question + "Otherwise " + place
	case strings.Contains(key.name, "."):
		return place + ", where each dot stands for a level of indentation"
	case d.isInFile(places[0]): // the user may mean something else by that word
		return place + ", which is set already; " + list
	}
	return place
}

// placesOf returns the likeliest paths for a key: those nearest to its section, and of these, those that need the fewest new sections.
func (d *document) placesOf(key unknownKey) []string {
	places := slices.DeleteFunc(d.pathsBelow("", reflect.TypeFor[Config](), key.section), func(path string) bool {
		return !strings.HasSuffix("."+path, "."+key.name)
	})
	if len(places) < 2 {
		return places
	}
	likelierFirst := func(a, b string) int {
		nearer := cmp.Compare(len(commonSection(b, key.section)), len(commonSection(a, key.section)))
		return cmp.Or(nearer, cmp.Compare(d.missingSections(a), d.missingSections(b)))
	}
	best := slices.MinFunc(places, likelierFirst)
	inAnotherPart := key.section != "" && commonSection(best, key.section) == ""
	if inAnotherPart && d.missingSections(best) > 0 { // a common word, such as url for dsn
		return nil
	}
	return slices.DeleteFunc(places, func(path string) bool { return likelierFirst(best, path) != 0 })
}

// pathsBelow returns the paths of all keys that a value of type t at path may have. Of a list it takes one item: see itemOf.
func (d *document) pathsBelow(path string, t reflect.Type, section string) (paths []string) {
	switch t.Kind() {
	case reflect.Pointer:
		replacesFileSection := t.Elem().Kind() == reflect.Struct // see OwnSections
		if replacesFileSection && !d.isInFile(path) {
			return nil
		}
		return d.pathsBelow(path, t.Elem(), section)
	case reflect.Slice:
		return d.pathsBelow(d.itemOf(path, section), t.Elem(), section)
	case reflect.Struct, reflect.Array:
		for _, f := range fields(reflect.New(t).Elem()) {
			at := join(path, f.key)
			paths = append(paths, at)
			paths = append(paths, d.pathsBelow(at, f.Type(), section)...)
		}
	}
	return paths
}

// itemOf returns the path of the item of a list that contains section, or else of its first item.
func (d *document) itemOf(list, section string) string {
	if rest, inside := strings.CutPrefix(section, list+"["); inside {
		index, _, _ := strings.Cut(rest, "]")
		return list + "[" + index + "]"
	}
	if d.isInFile(list) && !d.isInFile(list+"[0]") { // a single entry needs no list
		return list
	}
	return list + "[0]"
}

// commonSection returns the innermost section that contains path, and that is section or contains it.
func commonSection(path, section string) string {
	for section != "" && !strings.HasPrefix(path, section+".") {
		section = parent(section)
	}
	return section
}

// missingSections counts the sections above path that the file lacks.
func (d *document) missingSections(path string) (n int) {
	for section := parent(path); !d.isInFile(section); section = parent(section) {
		n++
	}
	return n
}

func (d *document) isInFile(path string) bool {
	_, present := d.nodes[path]
	return present
}
