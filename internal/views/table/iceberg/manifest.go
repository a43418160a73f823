package iceberg

import (
	"bytes"
	_ "embed" // schemas
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/avro"
	"github.com/twmb/avro/ocf"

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
	Content     int32        `avro:"content"` // 0: records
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

func encodeManifest(s *schema.Schema, entries []entry) ([]byte, error) {
	columns, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	return encode(manifestSchema(), entries, map[string][]byte{
		"schema": columns, "schema-id": []byte(strconv.Itoa(s.ID)), "partition-spec": []byte("[]"), "partition-spec-id": []byte("0"), "content": []byte("data"),
	})
}

// reencodeManifest returns a copy of a manifest with new entries and the same header.
func reencodeManifest(content []byte, entries []entry) ([]byte, error) {
	r, err := ocf.NewReader(bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	meta := maps.Clone(r.Metadata())
	maps.DeleteFunc(meta, func(name string, _ []byte) bool { return strings.HasPrefix(name, "avro.") })
	return encode(manifestSchema(), entries, meta)
}

func encodeManifestList(s *Snapshot, list []manifest) ([]byte, error) {
	parent := "null"
	if s.ParentSnapshotID != nil {
		parent = strconv.FormatInt(*s.ParentSnapshotID, 10)
	}
	return encode(manifestListSchema(), list, map[string][]byte{
		"snapshot-id": []byte(strconv.FormatInt(s.SnapshotID, 10)), "parent-snapshot-id": []byte(parent),
		"sequence-number": []byte(strconv.FormatInt(s.SequenceNumber, 10)),
	})
}

func encode[T any](s *avro.Schema, items []T, meta map[string][]byte) ([]byte, error) {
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

func decode[T any](content []byte, what string) ([]T, error) {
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
