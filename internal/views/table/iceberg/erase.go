package iceberg

import (
	"context"
	"errors"
	"slices"
	"time"

	"chronik/internal/remote/bucket"
)

// Erase commits a version in which no snapshot has any trace of some rows. replaced has the files
// without those rows, by the path of the data file that has them. All earlier snapshots and all
// tags end. Their files stay until DeleteUnnamed. The errors are those of Append.
//
// A manifest's entry has the smallest and largest value of each column, also when it only says that
// the file is deleted. So the new manifest has no such entries, and replaces all that have some.
func (t *Table) Erase(ctx context.Context, replaced map[string][]DataFile, c Change) (*Table, error) {
	list, err := t.list(ctx)
	if err != nil {
		return nil, err
	}
	m := new(Merge)
	var files []DataFile
	for i := range list {
		entries, err := t.live(ctx, &list[i])
		if err != nil {
			return nil, err
		}
		before := len(m.Small)
		for _, e := range entries {
			if instead, ok := replaced[e.File.Path]; ok {
				m.Small, files = append(m.Small, e.File), append(files, instead...)
			}
		}
		if len(m.Small) > before || list[i].DeletedFiles > 0 {
			m.entries = append(m.entries, entries...)
		} else {
			m.keep = append(m.keep, list[i])
		}
	}
	c.forgets = true
	if len(m.Small) == 0 {
		return t.replace(ctx, "replace", m, nil, c)
	}
	return t.Overwrite(ctx, m, files, c)
}

// Tagged reports whether the table keeps a snapshot for ever.
func (m *Metadata) Tagged() bool {
	for _, r := range m.Refs {
		if r.Type == "tag" {
			return true
		}
	}
	return false
}

// TaggedSnapshots returns the snapshots that the table keeps for ever.
func (m *Metadata) TaggedSnapshots() []Snapshot {
	return slices.DeleteFunc(slices.Clone(m.Snapshots), func(s Snapshot) bool { return !m.tagged(s.SnapshotID) })
}

// KeepsFiles reports whether Relocate has kept data files that no snapshot names.
func (m *Metadata) KeepsFiles() bool { return m.Properties[keptProperty] != "" }

// DeleteUnnamed deletes the data files and manifests that no snapshot names, however new they are.
// Of the files that Relocate has kept, it deletes only those for whose path goes returns true.
// The caller must have no files for a later commit. It returns the version that it has committed,
// or nil with the errors of Append and goes.
//
// That commit is the proof. It comes after the listing, so another writer's files in the listing
// were meant for a version that exists by now, and that writer has to start over.
func (t *Table) DeleteUnnamed(ctx context.Context, now time.Time,
	goes func(path string) (bool, error)) (*Table, error) {
	var keys, kept []string
	for o, err := range t.bucket.List(ctx, t.dir+"/", "") {
		if err != nil {
			return nil, err
		}
		switch {
		case !t.sweepable(o.Key) || versionOf(t.dir, o.Key) > 0:
		case t.keeps(o):
			kept = append(kept, o.Key)
		default:
			keys = append(keys, o.Key)
		}
	}
	needed, err := t.needed(ctx)
	if err != nil {
		return nil, err
	}
	for _, key := range slices.DeleteFunc(kept, func(key string) bool { return needed[key] }) {
		if gone, err := goes(Location(t.bucket, key)); err != nil {
			return nil, err
		} else if gone {
			keys = append(keys, key)
		}
	}
	next, err := t.Amend(ctx, nil, now)
	if err != nil {
		return nil, err
	}
	return next, next.delete(ctx, slices.DeleteFunc(keys, func(key string) bool { return needed[key] }))
}

// DerivedSince reports whether all files of a derived table belong to a version that since accepts,
// or to later ones.
func DerivedSince(ctx context.Context, b bucket.Bucket, dir string, since func(*Metadata) bool) (bool, error) {
	found, err := survey(ctx, b, dir, dir+"/")
	if err != nil || len(found.versions) == 0 {
		return err == nil && len(found.files) == 0, err
	}
	oldest, err := load(ctx, b, dir, found.versions[0])
	var named map[string]bool
	if err == nil {
		named, err = oldest.current(ctx)
	}
	if errors.Is(err, bucket.ErrNotFound) { // it is being deleted
		return false, nil
	}
	if err != nil || !since(oldest.Meta) {
		return false, err
	}
	for key := range found.files {
		if writtenFor(key) <= oldest.Version && !named[key] {
			return false, nil
		}
	}
	return true, nil
}
