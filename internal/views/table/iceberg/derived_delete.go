package iceberg

import (
	"context"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
)

// The files of a derived table are deleted by a proof that needs no clock and no state. A file's
// name has the version for which it was written, and a commit names only its own files and those of
// the version before it. So if version 12 does not name a file that was written for 12 or an
// earlier one, no later version does. That also holds for a writer that has stalled for hours.
//
// The clock only chooses that version, the horizon: it is the one that was current ReplacedFor ago.

// amendAfter is the age of the last version from which Expire commits one itself. A busy table
// needs no such commits.
const amendAfter = time.Minute

// Expiry says what Expire has found.
type Expiry struct {
	// Last is the table's last version; nil if there is none, or it is damaged or at another
	// location.
	Last *Table
	// Missing is set if a file of that version is lost. Nothing was deleted then.
	Missing error
	// Pending says that there are files to be deleted later.
	Pending bool
}

// Expire deletes the versions of a derived table that were replaced more than ReplacedFor ago, with
// the files that only they need, and the files of failed commits. It may commit a version, so it
// must not run while the caller has files for the next one.
func Expire(ctx context.Context, b bucket.Bucket, dir string, codecs *record.Codecs, now time.Time) (Expiry, error) {
	found, err := survey(ctx, b, dir, dir+"/")
	if err != nil || len(found.versions) == 0 {
		return Expiry{}, err
	}
	last, err := load(ctx, b, dir, found.last())
	if Unreadable(ctx, err) || err == nil && last.Moved() {
		return Expiry{}, nil
	}
	if err != nil {
		return Expiry{}, err
	}
	last.Codecs = codecs
	needed, err := last.current(ctx)
	if err == nil {
		err = last.checkPresent(ctx, needed, found)
	}
	if Unreadable(ctx, err) {
		return Expiry{Last: last, Missing: err}, nil
	}
	if err != nil {
		return Expiry{}, err
	}
	last, cutoff, err := last.release(ctx, found, now)
	if err != nil {
		return Expiry{}, err
	}
	dead, pending, err := last.dead(ctx, found, needed, cutoff)
	if err != nil {
		return Expiry{}, err
	}
	return Expiry{Last: last, Pending: pending}, last.delete(ctx, dead)
}

// current returns the keys of the files of the current snapshot.
func (t *Table) current(ctx context.Context) (map[string]bool, error) {
	s := t.Meta.Snapshot()
	if s == nil {
		return nil, nil
	}
	list, err := t.list(ctx)
	if err != nil {
		return nil, err
	}
	keys := map[string]bool{t.Key(s.ManifestList): true}
	for i := range list {
		keys[t.Key(list[i].Path)] = true
		entries, err := t.live(ctx, &list[i])
		if err != nil {
			return nil, err
		}
		for j := range entries {
			keys[t.Key(entries[j].File.Path)] = true
		}
	}
	return keys, nil
}

// checkPresent asks for the files that a listing lacks: it may have passed them before they were
// written.
func (t *Table) checkPresent(ctx context.Context, keys map[string]bool, found surveyed) error {
	for key := range keys {
		if _, listed := found.files[key]; listed {
			continue
		}
		if _, err := t.bucket.Stat(ctx, key); err != nil {
			return err
		}
	}
	return nil
}

// release returns the last version, and the time in milliseconds up to which replaced versions can
// go. An idle table needs another version for that: to drop its old snapshots, and to prove that an
// abandoned commit will never succeed.
func (t *Table) release(ctx context.Context, found surveyed, now time.Time) (*Table, int64, error) {
	cutoff := now.Add(-ReplacedFor)
	expired, abandoned := t.Meta.replacedBy(cutoff.UnixMilli()), false
	for key, written := range found.files {
		abandoned = abandoned || writtenFor(key) == t.Version+1 && written.Before(cutoff)
	}
	switch idle := now.Sub(time.UnixMilli(t.Meta.LastUpdatedMS)) >= amendAfter; {
	case idle && (expired || abandoned):
		amended, err := t.Amend(ctx, nil, now)
		return amended, cutoff.UnixMilli(), err
	case expired:
		return t, min(cutoff.UnixMilli(), t.Meta.LastUpdatedMS-ReplacedFor.Milliseconds()), nil
	}
	return t, cutoff.UnixMilli(), nil
}

// dead returns the keys that can be deleted, and whether others can be later. needed has the files
// of t, the last version. They are spared whatever the horizon says, because a stalled writer can
// create a deleted version again, with other files.
func (t *Table) dead(ctx context.Context, found surveyed, needed map[string]bool,
	cutoff int64) (keys []string, pending bool, err error) {
	horizon, read, err := t.horizon(ctx, found.versions, cutoff)
	if err != nil {
		return nil, false, err
	}
	for _, version := range found.versions {
		if version < horizon {
			keys = append(keys, versionKey(t.dir, version))
		} else {
			pending = pending || version < t.Version
		}
	}
	for key := range found.files {
		switch {
		case needed[key]:
		case writtenFor(key) > horizon || read[key]:
			pending = true
		default:
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys, pending, nil
}

// horizon returns the newest version that was committed at or before cutoff, with the files of its
// snapshot; 0 if there is none. A version that cannot be read counts as old, and as without files.
func (t *Table) horizon(ctx context.Context, versions []int, cutoff int64) (int, map[string]bool, error) {
	var horizon int
	var table *Table
	for len(versions) > 0 {
		middle := len(versions) / 2
		candidate, err := load(ctx, t.bucket, t.dir, versions[middle])
		switch {
		case errors.Is(err, bucket.ErrNotFound): // another writer has deleted it, and the older ones
			versions = versions[middle+1:]
		case err != nil && !Unreadable(ctx, err):
			return 0, nil, err
		case err == nil && candidate.Meta.LastUpdatedMS > cutoff:
			versions = versions[:middle]
		default:
			horizon, table = versions[middle], candidate
			versions = versions[middle+1:]
		}
	}
	if table == nil {
		return horizon, nil, nil
	}
	table.Codecs = t.Codecs
	keys, err := table.current(ctx)
	if Unreadable(ctx, err) {
		return horizon, nil, nil
	}
	return horizon, keys, err
}

// RemoveDerived deletes a derived table, and reports whether it had any file. It lists the files
// before it asks unwanted, so that it never deletes one that was written after the answer.
func RemoveDerived(ctx context.Context, b bucket.Bucket, dir string, unwanted func() error) (bool, error) {
	var keys []string
	for o, err := range b.List(ctx, dir+"/", "") {
		if err != nil {
			return false, err
		}
		keys = append(keys, o.Key)
	}
	if len(keys) == 0 {
		return false, nil
	}
	if err := unwanted(); err != nil {
		return true, err
	}
	slices.Reverse(keys) // the metadata first, so that no reader finds a table that lacks files
	return true, bucket.DeleteBelow(ctx, b, dir+"/", keys)
}
