package confignew

import (
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/wiring/deployment"
)

// SetName says which deployment the file is for. Call NameAfter first. The slot of a new deployment depends only on the name and the database, so
// a script gets the same one if a server cannot be reached.
func (f *File) SetName(name string) {
	f.named = true
	if name != f.Name {
		f.Name = name
		f.slot = slotOf(f.database + "_" + name)
		f.publication = f.slot
	}
}

// spareSlot is the slot of a named file if another deployment has its usual one. The space makes slotOf add a hash.
func (f *File) spareSlot() string { return slotOf(f.database + " " + f.Name) }

// nameFlag returns the value of --name that continues d. If the file's store does not know the name, the slot stands for it.
func (d deployed) nameFlag() string {
	if len(d.Names) > 0 {
		return d.name
	}
	return strings.TrimPrefix(d.Slot, slotPrefix)
}

// means reports whether d has the name that the user has chosen.
func (f *File) means(d deployed) bool {
	if len(d.Names) > 0 {
		return slices.Contains(d.Names, f.Name)
	}
	hadNoFile := d.Slot == environmentSlot && f.slot == slotOf(f.database)
	slotFitsName := d.Slot == f.slot || d.nameFlag() == f.Name || hadNoFile
	return d.Slot == f.spareSlot() || (slotFitsName && d.relation != otherService)
}

// chooseByName continues the deployment that has the file's name, wherever it publishes, or begins a new one.
func (f *File) chooseByName(catalog *deployment.Catalog, all []deployed) []Line {
	meant := slices.DeleteFunc(slices.Clone(all), func(d deployed) bool { return !f.means(d) })
	if len(meant) == 0 {
		if slices.Contains(catalog.Slots, f.slot) {
			f.slot = f.spareSlot()
		}
		if slices.ContainsFunc(all, func(d deployed) bool { return d.Slot != "" && d.Publication == f.publication }) {
			f.publication = f.slot
		}
		return warnOfStopped(all)
	}
	const ifSecond = "For a second deployment, choose another --name"
	d := closestOf(meant)
	d.name = f.Name
	if sameSource := f.Polls == (d.Slot == ""); !sameSource {
		return []Line{{"warning", fmt.Sprintf("%s, and this file has another source. To switch, see docs/guides/polling.md. %s", d, ifSecond)}}
	}
	f.take(d)
	continues := fmt.Sprintf("%s. This file continues that deployment, with %s", d, d.keys())
	switch d.relation {
	case otherService:
		return []Line{{"warning", continues + ", but has another table. " + ifSecond}}
	case otherDestination:
		return []Line{{"warning", continues + ". Its waiting and later events go only to the new destination. " + ifSecond}}
	}
	return []Line{{"note", continues}}
}
