package iceberg

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"time"

	"chronik/internal/remote/bucket"
)

// A derived table is computed from another one, and can be built again at any time. Each of its
// commits may replace all files, so it keeps a replaced snapshot only for ReplacedFor.

// ReplacedFor is how long queries can still read a snapshot of a derived table after the next one
// was committed.
const ReplacedFor = 15 * time.Minute

// snapshotAgeProperty is Iceberg's name for ReplacedFor. Only derived tables have it.
const snapshotAgeProperty = "history.expire.max-snapshot-age-ms"

func (m *Metadata) derived() bool { return m.Properties[snapshotAgeProperty] != "" }

// OpenDerived returns the last version of a derived table. If there is none, or it is damaged, the
// result has no snapshot, and its first commit begins the table anew.
func OpenDerived(ctx context.Context, b bucket.Bucket, dir string) (*Table, error) {
	found, err := survey(ctx, b, dir, dir+"/metadata/v")
	if err != nil {
		return nil, err
	}
	if len(found.versions) > 0 {
		t, err := load(ctx, b, dir, found.last())
		if err == nil || bucket.IsError(err) || ctx.Err() != nil {
			return t, err
		}
	}
	// Begin above the files that are left of an earlier table, so that Expire deletes them.
	if found, err = survey(ctx, b, dir, dir+"/"); err != nil {
		return nil, err
	}
	t := createDerived(b, dir)
	t.Version = found.last()
	for key := range found.files {
		t.Version = max(t.Version, writtenFor(key))
	}
	return t, nil
}

func createDerived(b bucket.Bucket, dir string) *Table {
	t := Create(b, dir)
	t.Meta.Properties[snapshotAgeProperty] = strconv.FormatInt(ReplacedFor.Milliseconds(), 10)
	return t
}

// Anew returns the same version of a derived table without files, columns and properties, at the
// bucket's present location. Readers see none of this before the next commit.
func (t *Table) Anew() *Table {
	empty := createDerived(t.bucket, t.dir)
	empty.Version, empty.Codecs = t.Version, t.Codecs
	empty.Meta.TableUUID = t.Meta.TableUUID // engines refuse a table whose UUID changes
	empty.Meta.LastSequenceNumber, empty.Meta.LastUpdatedMS = t.Meta.LastSequenceNumber, t.Meta.LastUpdatedMS
	if !t.Moved() {
		empty.Meta.MetadataLog = t.Meta.MetadataLog
	}
	return empty
}

// uniqueName returns a part of a file's name that no other file has. In a derived table it also has
// the only version that may add the file.
func (t *Table) uniqueName() string {
	if !t.Meta.derived() {
		return uuid()
	}
	return uuid() + "-for" + strconv.Itoa(t.Version+1)
}

var forVersion = regexp.MustCompile(`-for(\d+)(?:-m0\.avro|\.avro|\.parquet)$`)

// writtenFor returns the version in a key with a uniqueName; 0 for other keys.
func writtenFor(key string) int {
	match := forVersion.FindStringSubmatch(key)
	if match == nil {
		return 0
	}
	version, _ := strconv.Atoi(match[1]) // a number that is too large protects the file
	return version
}

// NewDataKey returns the key for a data file that the next commit of a derived table will add.
func (t *Table) NewDataKey() string { return t.dir + "/data/" + t.uniqueName() + ".parquet" }

// EachFile calls f for each data file of the current snapshot that a commit with a sequence number
// above after has added. Unlike other methods, it can be called concurrently.
func (t *Table) EachFile(ctx context.Context, after int64, f func(*DataFile)) error {
	s := t.Meta.Snapshot()
	if s == nil {
		return nil
	}
	list, err := t.listOf(ctx, s)
	if err != nil {
		return err
	}
	for i := range list {
		if list[i].SequenceNumber <= after {
			continue
		}
		entries, err := t.live(ctx, &list[i])
		if err != nil {
			return err
		}
		for j := range entries {
			if *entries[j].FileSequenceNumber > after {
				f(&entries[j].File)
			}
		}
	}
	return nil
}

// Exchange commits a snapshot of a derived table without the data files whose keys are in gone, and
// with the added ones. The errors are those of Append.
func (t *Table) Exchange(ctx context.Context, gone map[string]bool, added []DataFile, c Change) (*Table, error) {
	list, err := t.list(ctx)
	if err != nil {
		return nil, err
	}
	m, err := t.merge(ctx, list, list)
	if err != nil {
		return nil, err
	}
	m.Small = nil
	for i := range m.entries {
		if f := &m.entries[i].File; gone[t.Key(f.Path)] {
			m.Small = append(m.Small, *f)
		}
	}
	return t.replace(ctx, "overwrite", m, added, c)
}

// expireReplaced is expire for a derived table.
func (m *Metadata) expireReplaced(now time.Time) {
	cutoff := now.Add(-ReplacedFor).UnixMilli()
	for len(m.Snapshots) > keepNewest || m.replacedBy(cutoff) {
		m.Snapshots = m.Snapshots[1:]
	}
	m.MetadataLog = slices.DeleteFunc(m.MetadataLog, func(e MetadataLogged) bool { return e.TimestampMS == 0 })
	for len(m.MetadataLog) > 1 && m.MetadataLog[1].TimestampMS <= cutoff {
		m.MetadataLog = m.MetadataLog[1:]
	}
}

// replacedBy reports whether the oldest snapshot was replaced at or before a time in milliseconds.
func (m *Metadata) replacedBy(cutoff int64) bool {
	return len(m.Snapshots) > 1 && m.Snapshots[1].TimestampMS <= cutoff
}

// surveyed is a listing of a derived table's directory.
type surveyed struct {
	versions []int                // sorted
	files    map[string]time.Time // the keys with a uniqueName, and when they were written
}

func survey(ctx context.Context, b bucket.Bucket, dir, prefix string) (surveyed, error) {
	s := surveyed{files: map[string]time.Time{}}
	for o, err := range b.List(ctx, prefix, "") {
		if err != nil {
			return s, err
		}
		if version := versionOf(dir, o.Key); version > 0 {
			s.versions = append(s.versions, version)
		} else if writtenFor(o.Key) > 0 {
			s.files[o.Key] = o.Modified
		}
	}
	slices.Sort(s.versions)
	return s, nil
}

func (s surveyed) last() int {
	if len(s.versions) == 0 {
		return 0
	}
	return s.versions[len(s.versions)-1]
}

// Unreadable reports whether an error means that a file is missing or damaged, so that it is
// useless to try again.
func Unreadable(ctx context.Context, err error) bool {
	return err != nil && ctx.Err() == nil && (!bucket.IsError(err) || errors.Is(err, bucket.ErrNotFound))
}
