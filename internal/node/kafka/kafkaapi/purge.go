package kafkaapi

import (
	"context"
	"fmt"
	"slices"

	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/undo"
)

// Tables is the part of table.Service that a purge uses.
type Tables interface {
	// Stored returns the directory of a topic's table in the bucket; "" if there is none. certain
	// is false if the bucket cannot tell whether the directory has a table.
	Stored(context.Context, *metadata.Topic) (directory string, certain bool)
	// Erase deletes a purged topic's table, and reports whether that is done before the context
	// ends.
	Erase(context.Context, *metadata.Topic) bool
}

// tableSearchMillis limits how long a purge waits for a table to be found and deleted.
const tableSearchMillis = 2000

// purgedWith returns a topic, which may be nil, with the others that its purge erases. A name
// stands for all incarnations of a topic. An ID stands for one, so that an undo that went wrong can
// be purged and repeated.
func purgedWith(img *metadata.Image, topic *metadata.Topic, byName bool) []*metadata.Topic {
	switch {
	case topic == nil:
		return nil
	case byName:
		return undo.WithCutOffs(img, undo.Incarnations(img, topic))
	}
	return undo.WithCutOffs(img, []*metadata.Topic{topic})
}

// purgeCopies erases the table of a purged topic, and says where its records stay. purged is the
// result of purgedWith.
func (h *Handlers) purgeCopies(ctx context.Context, purged []*metadata.Topic, dryRun bool) (notes []string) {
	if len(purged) == 0 {
		return nil
	}
	img, topic := h.Store.Image(), purged[0]
	stays := func(t *metadata.Topic) bool {
		return t != nil && !slices.ContainsFunc(purged, func(p *metadata.Topic) bool { return p.ID == t.ID })
	}
	forkStays := func(t *metadata.Topic) bool { return slices.ContainsFunc(img.ForksOf(t.ID), stays) }
	if slices.ContainsFunc(purged, forkStays) {
		notes = append(notes, "records stay in the bucket for as long as forks or restored topics share them")
	}
	if slices.ContainsFunc(undo.Incarnations(img, topic), stays) {
		return append(notes, "since an undo, this topic has several IDs; its records and any Iceberg table stay "+
			"until you purge the others, or its name")
	}
	if source := img.Dropped(topic.ForkOf).Restorable; stays(source) {
		notes = append(notes, "its records came from a deleted topic that can still be restored; to erase that too, "+
			"purge its ID "+source.ID.String())
	}
	if h.Tables == nil {
		return notes
	}
	ctx, cancel := h.within(ctx, tableSearchMillis)
	defer cancel()
	directory, certain := h.Tables.Stored(ctx, topic)
	table := "its Iceberg table"
	if !certain {
		table = "any Iceberg table that it once had"
	}
	switch {
	case directory == "":
	case dryRun || h.Tables.Erase(ctx, topic):
		notes = append(notes, table+" in "+directory+"/ is erased with it")
	default:
		notes = append(notes, fmt.Sprintf("node %d is still erasing %s; if that node loses its disk first, delete %s/ in the bucket", h.NodeID, table, directory))
	}
	return notes
}
