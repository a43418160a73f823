package iceberg

import (
	"cmp"
	"context"
	"math/bits"
	"slices"
)

const (
	// mergeWidth is the number of manifests of similar size that are merged into one.
	mergeWidth = 10
	// mergedMax is the number of files from which a manifest is no longer merged.
	mergedMax = 5000
	// SmallBytes is the size below which data files are merged.
	SmallBytes = 16 << 20
)

// Merge is a set of manifests to be replaced by one. Small lists their data files that are to be
// rewritten.
type Merge struct {
	Small []DataFile

	entries []entry
	keep    []manifest
}

// Mergeable returns the next merge, or nil if there is none.
//
// Each commit adds a manifest and small files, 1,440 times a day at one commit per minute, and a
// query has to open them all. Merging everything each time would rewrite the same rows over and
// over. So manifests are classed by their number of rows, in steps of a factor of 8, and a class is
// merged once it has 10. The number of manifests and small files then grows only with the logarithm
// of the number of rows.
func (t *Table) Mergeable(ctx context.Context) (*Merge, error) {
	list, err := t.list(ctx)
	if err != nil {
		return nil, err
	}
	classes := map[int][]manifest{}
	for _, m := range list {
		if m.files() < mergedMax {
			class := bits.Len64(uint64(m.AddedRows+m.ExistingRows)) / 3 // sizes of one class differ by a factor of less than 8
			classes[class] = append(classes[class], m)
		}
	}
	for class := range 64/3 + 1 {
		if len(classes[class]) >= mergeWidth {
			return t.merge(ctx, list, classes[class])
		}
	}
	return nil, nil
}

func (t *Table) merge(ctx context.Context, list, chosen []manifest) (*Merge, error) {
	m := new(Merge)
	for i := range list {
		if !slices.Contains(chosen, list[i]) {
			m.keep = append(m.keep, list[i])
			continue
		}
		entries, err := t.live(ctx, &list[i])
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if e.File.Bytes < SmallBytes {
				m.Small = append(m.Small, e.File)
			}
		}
		m.entries = append(m.entries, entries...)
	}
	if len(m.Small) < 2 {
		m.Small = nil
	}
	return m, nil
}

// Containing returns a Merge that rewrites the chosen data files, with the manifests that list
// them; nil if no file is chosen.
func (t *Table) Containing(ctx context.Context, chosen func(*DataFile) bool) (*Merge, error) {
	list, err := t.list(ctx)
	if err != nil {
		return nil, err
	}
	m := new(Merge)
	for i := range list {
		entries, err := t.live(ctx, &list[i])
		if err != nil {
			return nil, err
		}
		before := len(m.Small)
		for j := range entries {
			if chosen(&entries[j].File) {
				m.Small = append(m.Small, entries[j].File)
			}
		}
		if len(m.Small) > before {
			m.entries = append(m.entries, entries...)
		} else {
			m.keep = append(m.keep, list[i])
		}
	}
	if len(m.Small) == 0 {
		return nil, nil
	}
	return m, nil
}

// live returns the entries of a manifest that are not deleted, with their inherited snapshot ID and
// sequence numbers filled in.
func (t *Table) live(ctx context.Context, m *manifest) ([]entry, error) {
	entries, err := t.entries(ctx, m)
	if err != nil {
		return nil, err
	}
	entries = slices.DeleteFunc(entries, func(e entry) bool { return e.Status == deleted })
	for i := range entries {
		e := &entries[i]
		e.Status = existing
		e.SnapshotID = cmp.Or(e.SnapshotID, &m.SnapshotID)
		e.SequenceNumber = cmp.Or(e.SequenceNumber, &m.SequenceNumber)
		e.FileSequenceNumber = cmp.Or(e.FileSequenceNumber, &m.SequenceNumber)
	}
	return entries, nil
}

// Replace commits a merge. files must contain each record of m.Small exactly once. The errors are
// those of Append.
func (t *Table) Replace(ctx context.Context, m *Merge, files []DataFile, c Change) (*Table, error) {
	return t.replace(ctx, "replace", m, files, c)
}

// Overwrite is like Replace, but files may lack some of the records.
func (t *Table) Overwrite(ctx context.Context, m *Merge, files []DataFile, c Change) (*Table, error) {
	return t.replace(ctx, "overwrite", m, files, c)
}

func (t *Table) replace(ctx context.Context, operation string, m *Merge, files []DataFile, c Change) (*Table, error) {
	gone := map[string]bool{}
	for _, f := range m.Small {
		gone[f.Path] = true
	}
	entries := make([]entry, 0, len(m.entries)+len(files))
	for _, f := range files {
		entries = append(entries, entry{Status: added, File: f})
	}
	for _, e := range m.entries {
		if gone[e.File.Path] {
			e.Status, e.SnapshotID = deleted, nil // it inherits the snapshot that deletes it
		}
		entries = append(entries, e)
	}
	return t.commit(ctx, operation, entries, m.keep, c)
}
