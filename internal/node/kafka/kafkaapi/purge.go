package kafkaapi

import (
	"context"

	"chronik/internal/cluster/metadata"
)

// Tables is the part of table.Service that a purge uses.
type Tables interface {
	// Stored returns the directory of a topic's table in the bucket; "" if there is none.
	Stored(context.Context, *metadata.Topic) string
}

// tableSearchMillis limits how long a purge searches the bucket for a table that was turned off.
const tableSearchMillis = 2000

// PurgeNotes says where a topic's records stay after a purge. topic may be nil.
func (h *Handlers) PurgeNotes(ctx context.Context, topic *metadata.Topic) (notes []string) {
	if topic == nil {
		return nil
	}
	if len(h.Store.Image().ForksOf(topic.ID)) > 0 {
		notes = append(notes, "records stay in the bucket for as long as forks or restored topics share them")
	}
	if h.Tables == nil {
		return notes
	}
	ctx, cancel := h.within(ctx, tableSearchMillis)
	defer cancel()
	if directory := h.Tables.Stored(ctx, topic); directory != "" {
		notes = append(notes, "its Iceberg table keeps the records; to erase them, delete "+directory+"/ in the bucket")
	}
	return notes
}
