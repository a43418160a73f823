package erase

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/views/search"
	"chronik/internal/views/table"
)

// A table keeps the rows that its topic has lost under tags. Their offsets may belong to strangers'
// records by now, so they cannot be listed. Instead the tags end, as they do whenever the topic
// loses a record to an erasure. They may have the only copy of other rows, so that needs a match.

// findTagged searches the tags of the tables whose topics lose no record.
func (f *finder) findTagged(ctx context.Context) error {
	for _, t := range f.searchedTopics() {
		if !t.tagged || slices.ContainsFunc(t.parts, func(p partition) bool { return len(p.records) > 0 }) {
			continue
		}
		err := f.scanTags(ctx, t)
		if ctx.Err() != nil || errors.Is(err, search.ErrTooManyMatches) {
			return errors.Join(ctx.Err(), err)
		}
		if err != nil {
			what := "a lost- tag of the table of " + t.Name
			f.gaps = append(f.gaps, Gap{What: what, Reason: err.Error(), Failure: true})
		}
	}
	return nil
}

// scanTags sets t.taggedRows.
func (f *finder) scanTags(ctx context.Context, t *topic) error {
	ctx, cancel := context.WithTimeout(ctx, f.search().Time)
	defer cancel()
	sel := &search.Selection{Keys: f.Keys, Fields: f.Fields, Keyed: []kafka.TopicID{t.ID}}
	sieve, err := f.s.o.Search.Sieve(ctx, t.ID, sel, f.Decoders)
	if err != nil {
		return err
	}
	rows := map[position]bool{}
	err = f.s.o.Tables.ScanTags(ctx, t.Topic, func(r *table.Row) error {
		m, err := sieve.Match(&r.Record)
		if m != nil {
			rows[position{r.Partition, r.Offset}] = true
			f.noteSelectors(m)
		}
		if len(rows) > metadata.ErasedRecordsMax {
			return search.ErrTooManyMatches
		}
		return err
	})
	t.taggedRows = len(rows)
	return err
}

// addTagged makes the erasure end the tags of a topic's table.
func (plan *Plan) addTagged(t *topic, counts *TopicPlan) {
	counts.Records += t.taggedRows
	counts.Rows += t.taggedRows
	plan.command.State[metadata.EndsTags+t.ID.Hex()] = t.Name
}

// taggedNotes returns the notes on those rows, which a receipt does not count among its records.
func (f *finder) taggedNotes() []string {
	var names []string
	rows := 0
	for _, t := range f.sorted() {
		if t.taggedRows > 0 {
			names = append(names, t.Name)
			rows += t.taggedRows
		}
	}
	if rows == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the erasure ends the lost- tags of these tables, for %s under them: %s",
		human.Count(rows, "matching row"), someOf(names))}
}
