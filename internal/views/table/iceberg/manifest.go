package iceberg

import (
	"bytes"
	"cmp"
	"context"
	_ "embed" // for the Avro schemas of manifests
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/avro"
	"github.com/twmb/avro/ocf"

	"chronik/internal/base/record"
	"chronik/internal/views/table/schema"
)

var (
	//go:embed manifest.avsc
	manifestAvsc string
	//go:embed manifest_list.avsc
	manifestListAvsc string

	manifestSchema     = sync.OnceValue(func() *avro.Schema { return avro.MustParse(manifestAvsc) })
	manifestListSchema = sync.OnceValue(func() *avro.Schema { return avro.MustParse(manifestListAvsc) })
)

// The status of a data file in a manifest.
const (
	existing = 0
	added    = 1
	deleted  = 2
)

// entry is a data file in a manifest. For an added file, the snapshot ID and sequence numbers are
// null, and are inherited from the manifest.
type entry struct {
	Status             int32    `avro:"status"`
	SnapshotID         *int64   `avro:"snapshot_id"`
	SequenceNumber     *int64   `avro:"sequence_number"`
	FileSequenceNumber *int64   `avro:"file_sequence_number"`
	File               DataFile `avro:"data_file"`
}

// DataFile is a Parquet file of the table.
type DataFile struct {
	Content     int32        `avro:"content"` // 0 means a file of records
	Path        string       `avro:"file_path"`
	Format      string       `avro:"file_format"`
	Partition   struct{}     `avro:"partition"`
	Records     int64        `avro:"record_count"`
	Bytes       int64        `avro:"file_size_in_bytes"`
	ColumnSizes []KeyedLong  `avro:"column_sizes"`
	ValueCounts []KeyedLong  `avro:"value_counts"`
	NullCounts  []KeyedLong  `avro:"null_value_counts"`
	LowerBounds []KeyedBytes `avro:"lower_bounds"`
	UpperBounds []KeyedBytes `avro:"upper_bounds"`
}

// KeyedLong is a statistic of one column.
type KeyedLong struct {
	ID    int32 `avro:"key"`
	Value int64 `avro:"value"`
}

// KeyedBytes is a bound of one column, in Iceberg's binary form.
type KeyedBytes struct {
	ID    int32  `avro:"key"`
	Value []byte `avro:"value"`
}

// Bound returns the bound of an integer column, or unknown if the file has none.
func Bound(bounds []KeyedBytes, id int32, unknown int64) int64 {
	for _, b := range bounds {
		switch {
		case b.ID != id:
		case len(b.Value) == 4:
			return int64(int32(binary.LittleEndian.Uint32(b.Value)))
		case len(b.Value) == 8:
			return int64(binary.LittleEndian.Uint64(b.Value))
		}
	}
	return unknown
}

// manifest is an entry of a manifest list.
type manifest struct {
	Path              string `avro:"manifest_path"`
	Length            int64  `avro:"manifest_length"`
	SpecID            int32  `avro:"partition_spec_id"`
	Content           int32  `avro:"content"`
	SequenceNumber    int64  `avro:"sequence_number"`
	MinSequenceNumber int64  `avro:"min_sequence_number"`
	SnapshotID        int64  `avro:"added_snapshot_id"`
	AddedFiles        int32  `avro:"added_files_count"`
	ExistingFiles     int32  `avro:"existing_files_count"`
	DeletedFiles      int32  `avro:"deleted_files_count"`
	AddedRows         int64  `avro:"added_rows_count"`
	ExistingRows      int64  `avro:"existing_rows_count"`
	DeletedRows       int64  `avro:"deleted_rows_count"`
}

// files returns the number of files that the manifest adds to the table's contents.
func (m *manifest) files() int { return int(m.AddedFiles + m.ExistingFiles) }

func encodeManifest(codecs *record.Codecs, s *schema.Schema, entries []entry) ([]byte, error) {
	columns, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	return encode(codecs, manifestSchema(), entries, map[string][]byte{
		"schema": columns, "schema-id": []byte(strconv.Itoa(s.ID)), "partition-spec": []byte("[]"), "partition-spec-id": []byte("0"), "content": []byte("data"),
	})
}

// reencodeManifest returns a copy of a manifest with new entries and the same header.
func reencodeManifest(codecs *record.Codecs, content []byte, entries []entry) ([]byte, error) {
	r, err := ocf.NewReader(bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	meta := maps.Clone(r.Metadata())
	maps.DeleteFunc(meta, func(name string, _ []byte) bool { return strings.HasPrefix(name, "avro.") })
	return encode(codecs, manifestSchema(), entries, meta)
}

func encodeManifestList(codecs *record.Codecs, s *Snapshot, list []manifest) ([]byte, error) {
	parent := "null"
	if s.ParentSnapshotID != nil {
		parent = strconv.FormatInt(*s.ParentSnapshotID, 10)
	}
	return encode(codecs, manifestListSchema(), list, map[string][]byte{
		"snapshot-id": []byte(strconv.FormatInt(s.SnapshotID, 10)), "parent-snapshot-id": []byte(parent),
		"sequence-number": []byte(strconv.FormatInt(s.SequenceNumber, 10)),
	})
}

func encode[T any](codecs *record.Codecs, s *avro.Schema, items []T, meta map[string][]byte) ([]byte, error) {
	defer codecs.Admit(0)() // the encoder takes a block at a time
	meta["format-version"] = []byte("2")
	var out bytes.Buffer
	w, err := ocf.NewWriter(&out, s, ocf.WithMetadata(meta), ocf.WithCodec(ocf.DeflateCodec(6)))
	if err != nil {
		return nil, err
	}
	for i := range items {
		if err := w.Encode(&items[i]); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

func decode[T any](codecs *record.Codecs, content []byte, what string) ([]T, error) {
	defer codecs.Admit(len(content))()
	r, err := ocf.NewReader(bytes.NewReader(content))
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", what, err)
	}
	var items []T
	for {
		var item T
		err := r.Decode(&item)
		if errors.Is(err, io.EOF) {
			return items, nil
		}
		if err != nil {
			return nil, fmt.Errorf("decode %s: %w", what, err)
		}
		items = append(items, item)
	}
}

const (
	// mergeWidth is the number of manifests of similar size that are merged into one.
	mergeWidth = 10
	// mergedMax is the number of files at which a manifest becomes too large to be merged again.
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
	c.Revised = c.Revised || c.Schema != nil && c.Schema.ID != t.Meta.CurrentSchemaID
	return t.replace(ctx, "replace", m, files, c)
}

// Overwrite is like Replace, but files may lack some of the records.
func (t *Table) Overwrite(ctx context.Context, m *Merge, files []DataFile, c Change) (*Table, error) {
	c.Revised = true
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
			e.Status, e.SnapshotID = deleted, nil // the entry inherits the ID of the snapshot that deletes it
		}
		entries = append(entries, e)
	}
	return t.commit(ctx, operation, entries, m.keep, c)
}
