package iceberg

import (
	"cmp"
	"context"
	"slices"
)

// VersionKey returns the key of the version's metadata.
func (t *Table) VersionKey() string { return versionKey(t.dir, t.Version) }

// OldestFile returns the key of the data file that has been in the table longest; "" if there is
// none in this bucket. After an error, the key is that of the metadata that could not be read.
func (t *Table) OldestFile(ctx context.Context) (key string, err error) {
	list, err := t.list(ctx)
	if err != nil {
		return t.Key(t.Meta.Snapshot().ManifestList), err
	}
	list = slices.DeleteFunc(slices.Clone(list), func(m manifest) bool { return m.files() == 0 })
	if len(list) == 0 {
		return "", nil
	}
	m := slices.MinFunc(list, func(a, b manifest) int { return cmp.Compare(a.MinSequenceNumber, b.MinSequenceNumber) })
	entries, err := t.live(ctx, &m)
	if err != nil {
		return t.Key(m.Path), err
	}
	oldest := slices.MinFunc(entries, func(a, b entry) int { return cmp.Compare(*a.SequenceNumber, *b.SequenceNumber) })
	if !t.Holds(oldest.File.Path) {
		return "", nil
	}
	return t.Key(oldest.File.Path), nil
}

// HasColumn reports whether the file has the leaf column with an ID.
func (f *DataFile) HasColumn(id int) bool {
	return slices.ContainsFunc(f.ColumnSizes, func(k KeyedLong) bool { return int(k.ID) == id })
}

// HasValues reports whether the leaf column with an ID has values that are not null.
func (f *DataFile) HasValues(id int) bool { return count(f.ValueCounts, id) > count(f.NullCounts, id) }

func count(counts []KeyedLong, id int) int64 {
	for _, k := range counts {
		if int(k.ID) == id {
			return k.Value
		}
	}
	return 0
}
