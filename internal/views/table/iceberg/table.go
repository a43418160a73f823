package iceberg

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/schema"
)

const (
	metadataMaxBytes = 64 << 20
	manifestMaxBytes = 256 << 20
	hintKey          = "/metadata/version-hint.text"
)

// ErrLost is returned by a commit if another writer has changed the table. Load it again.
var ErrLost = errors.New("another writer has committed to the table")

// Table is one version of a table. It does not change.
type Table struct {
	Version int
	Meta    *Metadata
	// Codecs is the budget for compressing manifests, also of later versions. It may be nil.
	Codecs *record.Codecs

	bucket    bucket.Bucket
	dir       string // the prefix of the table's keys
	manifests []manifest
	committed bool     // this process has committed the version
	obsolete  []string // the keys of the versions that had left the metadata log by then
}

// Create returns a table without a version: the first commit creates it.
func Create(b bucket.Bucket, dir string) *Table {
	first := schema.First()
	return &Table{bucket: b, dir: dir, Meta: &Metadata{
		FormatVersion: 2, TableUUID: uuid(), Location: Location(b, dir),
		LastColumnID: first.LastID(), Schemas: []*schema.Schema{first},
		PartitionSpecs: []PartitionSpec{{Fields: []struct{}{}}}, LastPartitionID: 999, SortOrders: []SortOrder{{Fields: []struct{}{}}},
		Properties:        map[string]string{"write.format.default": "parquet", "write.parquet.compression-codec": "zstd"},
		CurrentSnapshotID: -1, Refs: map[string]Ref{}, Snapshots: []Snapshot{}, SnapshotLog: []SnapshotLogged{}, MetadataLog: []MetadataLogged{},
	}}
}

// Location returns the address of a table's directory for query engines.
func Location(b bucket.Bucket, dir string) string {
	return strings.TrimSuffix(b.Name(), "/") + "/" + dir
}

// Load returns the last version of a table. The error is bucket.ErrNotFound if there is none.
func Load(ctx context.Context, b bucket.Bucket, dir string) (*Table, error) {
	last := 0
	for o, err := range b.List(ctx, dir+"/metadata/v", "") {
		if err != nil {
			return nil, err
		}
		last = max(last, versionOf(dir, o.Key))
	}
	if last == 0 {
		return nil, missing(ctx, b, dir)
	}
	return load(ctx, b, dir, last)
}

// missing returns the error for a table without any version in the store. It is bucket.ErrNotFound
// only if there is no version hint either. Otherwise the versions were lost, and a new table in the
// same directory would get all records a second time.
func missing(ctx context.Context, b bucket.Bucket, dir string) error {
	hint, err := bucket.ReadAll(ctx, b, dir+hintKey, 32)
	switch {
	case errors.Is(err, bucket.ErrNotFound):
		return fmt.Errorf("table %s: %w", Location(b, dir), bucket.ErrNotFound)
	case err != nil:
		return err
	}
	return fmt.Errorf("table %s: the store lists no version, although there was version %s; "+
		"to begin the table anew, delete its directory", Location(b, dir), hint)
}

// hintedMax is the maximum number of versions after the hint that LoadHinted probes one by one. The
// hint can be far behind if the store does not let it be overwritten.
const hintedMax = 20

// LoadHinted is a cheaper Load for readers, which starts from the version hint. The result was the
// last version at some time during the call, or shortly before.
func LoadHinted(ctx context.Context, b bucket.Bucket, dir string) (*Table, error) {
	hint, err := bucket.ReadAll(ctx, b, dir+hintKey, 32)
	version, invalid := strconv.Atoi(string(hint))
	if err != nil || invalid != nil {
		return Load(ctx, b, dir)
	}
	for range hintedMax {
		_, err := b.Stat(ctx, versionKey(dir, version+1))
		if errors.Is(err, bucket.ErrNotFound) {
			if t, err := load(ctx, b, dir, version); !errors.Is(err, bucket.ErrNotFound) {
				return t, err
			}
			break // even the hinted version is gone, so list the versions instead
		}
		if err != nil {
			return nil, err
		}
		version++
	}
	return Load(ctx, b, dir)
}

func versionKey(dir string, version int) string {
	return dir + "/metadata/v" + strconv.Itoa(version) + ".metadata.json"
}

// versionOf returns the version number in the key of a metadata.json; 0 for other keys.
func versionOf(dir, key string) int {
	name, ok := strings.CutPrefix(key, dir+"/metadata/v")
	n, err := strconv.Atoi(strings.TrimSuffix(name, ".metadata.json"))
	if !ok || err != nil {
		return 0
	}
	return n
}

func load(ctx context.Context, b bucket.Bucket, dir string, version int) (*Table, error) {
	content, err := bucket.ReadAll(ctx, b, versionKey(dir, version), metadataMaxBytes)
	if err != nil {
		return nil, err
	}
	t := &Table{Version: version, Meta: new(Metadata), bucket: b, dir: dir}
	if err := json.Unmarshal(content, t.Meta); err != nil {
		return nil, fmt.Errorf("decode %s: %w", t.MetadataLocation(), err)
	}
	if t.Meta.FormatVersion != 2 || t.Meta.Schema() == nil {
		return nil, fmt.Errorf("%s: it is not a table that chronik wrote", t.MetadataLocation())
	}
	return t, nil
}

// Previous returns the version before this one. The error is bucket.ErrNotFound if it was deleted.
func (t *Table) Previous(ctx context.Context) (*Table, error) {
	return load(ctx, t.bucket, t.dir, t.Version-1)
}

// Superseded reports whether the next version exists.
func (t *Table) Superseded(ctx context.Context) (bool, error) {
	_, err := t.bucket.Stat(ctx, versionKey(t.dir, t.Version+1))
	if errors.Is(err, bucket.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// MetadataLocation returns the address of the version's metadata.
func (t *Table) MetadataLocation() string {
	return t.Meta.Location + strings.TrimPrefix(versionKey(t.dir, t.Version), t.dir)
}

// Key converts a path in the table's metadata to a key in the bucket, even if the path begins with
// a former location of the table. It returns "" if the path is not in a directory of the table.
func (t *Table) Key(location string) string {
	name, ok := strings.CutPrefix(location, t.Meta.Location+"/")
	if element := "/" + path.Base(t.dir) + "/"; !ok && strings.Contains(location, element) {
		name, ok = location[strings.LastIndex(location, element)+len(element):], true
	}
	if !ok || bucket.CheckKey(name) != nil {
		return ""
	}
	return t.dir + "/" + name
}

// read returns a manifest or a manifest list.
func (t *Table) read(ctx context.Context, location string) ([]byte, error) {
	key := t.Key(location)
	if key == "" {
		return nil, t.outside(location)
	}
	return bucket.ReadAll(ctx, t.bucket, key, manifestMaxBytes)
}

// list returns the manifests of the current snapshot.
func (t *Table) list(ctx context.Context) ([]manifest, error) {
	s := t.Meta.Snapshot()
	if t.manifests != nil || s == nil {
		return t.manifests, nil
	}
	var err error
	t.manifests, err = t.listOf(ctx, s)
	return t.manifests, err
}

func (t *Table) listOf(ctx context.Context, s *Snapshot) ([]manifest, error) {
	content, err := t.read(ctx, s.ManifestList)
	if err != nil {
		return nil, err
	}
	return decode[manifest](t.Codecs, content, s.ManifestList)
}

// Files returns the data files of a snapshot.
func (t *Table) Files(ctx context.Context, s *Snapshot) ([]DataFile, error) {
	list, err := t.listOf(ctx, s)
	if err != nil {
		return nil, err
	}
	var files []DataFile
	for i := range list {
		entries, err := t.live(ctx, &list[i])
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			files = append(files, e.File)
		}
	}
	return files, nil
}

func (t *Table) entries(ctx context.Context, m *manifest) ([]entry, error) {
	content, err := t.read(ctx, m.Path)
	if err != nil {
		return nil, err
	}
	return decode[entry](t.Codecs, content, m.Path)
}

// Change describes a commit, apart from its files.
type Change struct {
	Schema     *schema.Schema    // nil keeps the schema
	Properties map[string]string // added to those of the table
	Tag        string            // the name under which the previous snapshot is kept for ever; empty for none
	Now        time.Time
	// Revised says that rows of earlier snapshots are gone or have other values; see
	// [Metadata.Revision].
	Revised bool

	forgets bool // see Erase
}

// Append commits new files and returns the new version. The error is ErrLost if another writer was
// first, or is far ahead. After any error, load the table again, and do not delete the files: they
// may be committed.
func (t *Table) Append(ctx context.Context, files []DataFile, c Change) (*Table, error) {
	list, err := t.list(ctx)
	if err != nil {
		return nil, err
	}
	entries := lists.Map(files, func(f DataFile) entry { return entry{Status: added, File: f} })
	return t.commit(ctx, "append", entries, list, c)
}

// commit writes the next version: its files are those of the manifests in keep and those in
// entries.
func (t *Table) commit(ctx context.Context, operation string, entries []entry, keep []manifest, c Change) (*Table, error) {
	next := t.Meta.next()
	if c.Schema != nil && c.Schema.ID != next.CurrentSchemaID {
		next.Schemas, next.CurrentSchemaID, next.LastColumnID = append(next.Schemas, c.Schema), c.Schema.ID, c.Schema.LastID()
	}
	maps.Copy(next.Properties, c.Properties)
	if c.Revised {
		next.revise()
	}
	now := max(c.Now.UnixMilli(), next.LastUpdatedMS) // the times in the snapshot log must not decrease
	next.LastSequenceNumber++
	s := Snapshot{SnapshotID: randomID(), SequenceNumber: next.LastSequenceNumber, TimestampMS: now, SchemaID: next.CurrentSchemaID}
	if parent := next.CurrentSnapshotID; parent >= 0 {
		s.ParentSnapshotID = &parent
	}
	s.Summary = summary(operation, t.Meta, entries)
	if c.forgets {
		entries = slices.DeleteFunc(entries, func(e entry) bool { return e.Status == deleted })
		next.Snapshots, next.Refs = nil, map[string]Ref{}
	}
	list := keep
	if len(entries) > 0 {
		m, err := t.writeManifest(ctx, next.Schema(), &s, entries)
		if err != nil {
			return nil, err
		}
		list = append([]manifest{m}, keep...)
	}
	var err error
	if s.ManifestList, err = t.writeList(ctx, &s, list); err != nil {
		return nil, err
	}
	if t.Version > 0 {
		next.MetadataLog = append(next.MetadataLog, MetadataLogged{t.MetadataLocation(), next.LastUpdatedMS})
	}
	next.LastUpdatedMS, next.CurrentSnapshotID = now, s.SnapshotID
	next.Snapshots = append(next.Snapshots, s)
	next.SnapshotLog = append(next.SnapshotLog, SnapshotLogged{s.SnapshotID, now})
	if c.Tag != "" && s.ParentSnapshotID != nil {
		next.Refs[c.Tag] = Ref{*s.ParentSnapshotID, "tag"}
	}
	next.Refs["main"] = Ref{s.SnapshotID, "branch"}
	next.expire(time.UnixMilli(now))
	return t.publish(ctx, next, list)
}

// Amend commits properties, and removes gaps from the snapshot log (see [Metadata.HasGaps]),
// without a new snapshot. The errors are those of Append.
func (t *Table) Amend(ctx context.Context, properties map[string]string, now time.Time) (*Table, error) {
	next := t.Meta.next()
	maps.Copy(next.Properties, properties)
	next.MetadataLog = append(next.MetadataLog, MetadataLogged{t.MetadataLocation(), next.LastUpdatedMS})
	next.LastUpdatedMS, next.SnapshotLog = max(now.UnixMilli(), next.LastUpdatedMS), next.history()
	if next.derived() {
		next.expire(time.UnixMilli(next.LastUpdatedMS))
	}
	return t.publish(ctx, next, t.manifests)
}

// writeList writes the manifest list of a snapshot and returns its path.
func (t *Table) writeList(ctx context.Context, s *Snapshot, list []manifest) (string, error) {
	content, err := encodeManifestList(t.Codecs, s, list)
	if err != nil {
		return "", err
	}
	key := t.dir + "/metadata/snap-" + strconv.FormatInt(s.SnapshotID, 10) + "-" + t.uniqueName() + ".avro"
	return Location(t.bucket, key), t.write(ctx, key, content)
}

func (t *Table) newManifestKey() string { return t.dir + "/metadata/" + t.uniqueName() + "-m0.avro" }

func (t *Table) writeManifest(ctx context.Context, columns *schema.Schema, s *Snapshot, entries []entry) (manifest, error) {
	content, err := encodeManifest(t.Codecs, columns, entries)
	if err != nil {
		return manifest{}, err
	}
	key := t.newManifestKey()
	m := manifest{
		Path: Location(t.bucket, key), Length: int64(len(content)), SnapshotID: s.SnapshotID,
		SequenceNumber: s.SequenceNumber, MinSequenceNumber: s.SequenceNumber,
	}
	for i := range entries {
		e := &entries[i]
		switch e.Status {
		case added:
			m.AddedFiles++
			m.AddedRows += e.File.Records
		case existing:
			m.ExistingFiles++
			m.ExistingRows += e.File.Records
			m.MinSequenceNumber = min(m.MinSequenceNumber, *e.SequenceNumber)
		case deleted:
			m.DeletedFiles++
			m.DeletedRows += e.File.Records
		}
	}
	return m, t.write(ctx, key, content)
}

// write creates an object with a new, random name.
func (t *Table) write(ctx context.Context, key string, content []byte) error {
	_, err := t.create(ctx, key, content)
	return err
}

// create creates an object. It returns false if another writer has created it with different
// content.
func (t *Table) create(ctx context.Context, key string, content []byte) (bool, error) {
	err := bucket.Write(ctx, t.bucket, key, content)
	if err == nil {
		return true, nil
	}
	// The object may exist although the request failed. Only its content shows who created it.
	there, readErr := bucket.ReadAll(ctx, t.bucket, key, metadataMaxBytes)
	switch {
	case readErr == nil:
		return bytes.Equal(there, content), nil
	case errors.Is(err, bucket.ErrExists):
		return false, readErr
	}
	return false, err
}

// publish creates the next metadata.json, which is the commit.
func (t *Table) publish(ctx context.Context, next *Metadata, list []manifest) (*Table, error) {
	content, err := json.Marshal(next)
	if err != nil {
		return nil, err
	}
	won, err := t.create(ctx, versionKey(t.dir, t.Version+1), content)
	if err != nil {
		return nil, err
	}
	if !won {
		return nil, ErrLost
	}
	created := &Table{Version: t.Version + 1, Meta: next, Codecs: t.Codecs, bucket: t.bucket, dir: t.dir, manifests: list}
	if err := created.confirm(ctx); err != nil {
		return nil, err
	}
	return created, nil
}

// Hint writes the version number to version-hint.text, for engines without a catalog. If it fails,
// those engines find an older version.
func (t *Table) Hint(ctx context.Context) error {
	return t.bucket.Replace(ctx, t.dir+hintKey, []byte(strconv.Itoa(t.Version)))
}

// summary returns the counters of a snapshot, computed from those of the previous snapshot and the
// changed files.
func summary(operation string, before *Metadata, entries []entry) map[string]string {
	var files, rows, size, gone, goneRows, goneSize int64
	for i := range entries {
		switch e := &entries[i]; e.Status {
		case added:
			files, rows, size = files+1, rows+e.File.Records, size+e.File.Bytes
		case deleted:
			gone, goneRows, goneSize = gone+1, goneRows+e.File.Records, goneSize+e.File.Bytes
		}
	}
	s := map[string]string{"operation": operation}
	for name, n := range map[string]int64{
		"added-data-files": files, "added-records": rows, "added-files-size": size,
		"deleted-data-files": gone, "deleted-records": goneRows, "removed-files-size": goneSize,
		"total-data-files": before.Total("total-data-files") + files - gone, "total-records": before.Total("total-records") + rows - goneRows,
		"total-files-size": before.Total("total-files-size") + size - goneSize,
	} {
		s[name] = strconv.FormatInt(n, 10)
	}
	return s
}

func randomID() int64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return int64(binary.LittleEndian.Uint64(b[:]) >> 1)
}

// uuid returns a random UUID, version 4.
func uuid() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}
