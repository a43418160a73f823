package table

import (
	"context"
	"errors"
	"fmt"

	"chronik/internal/base/contain"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/iceberg"
)

// Row is what a table has of a record.
type Row = datafile.Row

// Scanned describes the table that ScanRows has read.
type Scanned struct {
	Exists bool
	// Tagged is true if tags keep rows that the topic has lost. ScanTags reads those.
	Tagged bool
}

// ScanRows calls visit for each row of a topic's table, also if that is turned off. A row is valid
// during the call. The table has records that the log has deleted or compacted.
func (s *Service) ScanRows(ctx context.Context, topic *metadata.Topic, visit func(*Row) error) (Scanned, error) {
	t, err := iceberg.Load(ctx, s.o.Bucket, Directory(s.o.Metadata.Image(), topic))
	if errors.Is(err, bucket.ErrNotFound) {
		return Scanned{}, nil
	}
	if err != nil {
		return Scanned{}, err
	}
	t.Codecs = s.o.Codecs
	var paths []string
	if err := t.EachFile(ctx, 0, func(f *iceberg.DataFile) { paths = append(paths, f.Path) }); err != nil {
		return Scanned{}, err
	}
	reader := datafile.NewReader(s.o.Codecs)
	read := func(content []byte) error { return reader.Rows(content, t.Meta.Schema(), visit) }
	for _, path := range paths {
		if err := s.withFile(ctx, t, path, read); err != nil {
			return Scanned{}, err
		}
	}
	return Scanned{Exists: true, Tagged: t.Meta.Tagged()}, nil
}

// ScanTags is like ScanRows, for the data files that only tags keep. The offsets of their rows may
// belong to other records by now, and a row may be in several files.
func (s *Service) ScanTags(ctx context.Context, topic *metadata.Topic, visit func(*Row) error) error {
	t, err := iceberg.Load(ctx, s.o.Bucket, Directory(s.o.Metadata.Image(), topic))
	if err != nil {
		return err
	}
	t.Codecs = s.o.Codecs
	scanned := map[string]bool{}
	if err := t.EachFile(ctx, 0, func(f *iceberg.DataFile) { scanned[f.Path] = true }); err != nil {
		return err
	}
	reader := datafile.NewReader(s.o.Codecs)
	for _, snapshot := range t.Meta.TaggedSnapshots() {
		columns := t.Meta.SchemaByID(snapshot.SchemaID) // a rewrite may have replaced some since
		if columns == nil {
			return fmt.Errorf("%s lacks the schema %d", t.MetadataLocation(), snapshot.SchemaID)
		}
		files, err := t.Files(ctx, &snapshot)
		if err != nil {
			return err
		}
		read := func(content []byte) error { return reader.Rows(content, columns, visit) }
		for _, f := range files {
			if scanned[f.Path] {
				continue
			}
			scanned[f.Path] = true
			if err := s.withFile(ctx, t, f.Path, read); err != nil {
				return err
			}
		}
	}
	return nil
}

// withFile calls use with the content of a data file, within the node's memory for tables.
func (s *Service) withFile(ctx context.Context, t *iceberg.Table, path string, use func(content []byte) error) error {
	key := t.Key(path)
	if key == "" {
		return fmt.Errorf("%s: %w", path, iceberg.ErrOutside)
	}
	slot, err := s.building.take(ctx)
	if err != nil {
		return err
	}
	defer slot.free()
	content, err := bucket.ReadAll(ctx, s.o.Bucket, key, fileMaxBytes)
	if err != nil {
		return err
	}
	if err := contain.Do(func() error { return use(content) }); err != nil { // a damaged file can contain anything
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
