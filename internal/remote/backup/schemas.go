package backup

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/ownership"
)

const (
	schemasMagic = "chronik schemas 1\n"
	// schemaCopiesKept is how many copies of one topic's schemas are kept. More than one is needed,
	// because a reader may have listed an older copy and not read it yet.
	schemaCopiesKept = 3
	schemaCopyMax    = 1 << 30 // bytes of a copy
	schemaRecordMax  = 1 << 30 // bytes of a key or a value
)

// Schemas keeps copies of the schema registry in the cluster's directory. It implements
// schemas.Archive; the format is in internal/coord/schemas/format-schemas.md.
type Schemas struct {
	bucket    bucket.Bucket
	directory func() string
	fenced    func() error
	codecs    *record.Codecs
	store     metadata.Store
}

// Schemas returns the store for copies of the schema registry.
func (s *Service) Schemas() *Schemas {
	directory := func() string { return s.o.Store.Image().BucketDirectory() }
	return &Schemas{s.Guarded(), directory, s.Fenced, s.o.Codecs, s.o.Store}
}

// ReadSchemas returns the newest copy of the registry in any cluster's directory.
func ReadSchemas(ctx context.Context, b bucket.Bucket, directory string) (records []coordinator.Record, found bool, err error) {
	copies := &Schemas{bucket: b, directory: func() string { return directory }}
	key, err := copies.Newest(ctx)
	if err != nil || key == "" {
		return nil, false, err
	}
	records, err = copies.Load(ctx, key)
	return records, true, err
}

// schemaCopy is the name of a copy. The names sort from the oldest to the newest: the generation
// rises with each topic or history that saves copies, as after a restore or a forced claim.
type schemaCopy struct {
	generation int64
	epoch      kafka.LeaderEpoch
	end        kafka.Offset
	topic      string
}

const schemaCopyFormat = "%010d-%010d-%020d-%s"

func (c schemaCopy) String() string {
	return fmt.Sprintf(schemaCopyFormat, c.generation, c.epoch, c.end, c.topic)
}

// list returns the copies, the newest last.
func (s *Schemas) list(ctx context.Context, prefix string) (copies []schemaCopy, err error) {
	for o, err := range s.bucket.List(ctx, prefix, "") {
		if err != nil {
			return nil, err
		}
		var c schemaCopy
		name := strings.TrimPrefix(o.Key, prefix)
		if _, err := fmt.Sscanf(name, schemaCopyFormat, &c.generation, &c.epoch, &c.end, &c.topic); err == nil && len(c.topic) == 32 {
			copies = append(copies, c)
		}
	}
	return copies, nil
}

// Owned returns an error unless this cluster owns its directory in the bucket.
func (s *Schemas) Owned(context.Context) error { return s.fenced() }

// Newest returns the key of the newest copy of the registry; "" if there is none.
func (s *Schemas) Newest(ctx context.Context) (string, error) {
	prefix := s.directory() + ownership.SchemasElement
	copies, err := s.list(ctx, prefix)
	if len(copies) == 0 {
		return "", err
	}
	return prefix + copies[len(copies)-1].String(), nil
}

// Save writes a copy of the registry to the bucket, and deletes old copies from the same _schemas
// topic.
func (s *Schemas) Save(ctx context.Context, topic kafka.TopicID, epoch kafka.LeaderEpoch, end kafka.Offset, records []coordinator.Record) error {
	prefix := s.directory() + ownership.SchemasElement
	copies, err := s.list(ctx, prefix)
	if err != nil {
		return err
	}
	next := schemaCopy{1, epoch, end, topic.Hex()}
	if len(copies) > 0 {
		last := copies[len(copies)-1]
		next.generation = last.generation
		foreign := last.topic != next.topic
		if !foreign && last.String() > next.String() {
			// That is from the next leader or, if there is none, from a copy of this cluster.
			if foreign, err = s.isCurrent(ctx, topic, epoch); err != nil {
				return err
			}
		}
		if foreign {
			next.generation++
		}
	}
	content := encodeSchemas(s.codecs, records)
	err = s.bucket.Create(ctx, prefix+next.String(), bytes.NewReader(content), int64(len(content)))
	if err != nil && !errors.Is(err, bucket.ErrExists) { // an object with the same name has the same content
		return err
	}
	copies = slices.DeleteFunc(copies, func(c schemaCopy) bool { return c.topic != next.topic || c == next })
	old := lists.Map(copies[:max(0, len(copies)+1-schemaCopiesKept)], func(c schemaCopy) string { return prefix + c.String() })
	return bucket.DeleteSuperseded(ctx, s.bucket, old, prefix+next.String())
}

// isCurrent reports whether the registry's topic is still in a leader epoch.
func (s *Schemas) isCurrent(ctx context.Context, topic kafka.TopicID, epoch kafka.LeaderEpoch) (bool, error) {
	if err := s.store.Barrier(ctx); err != nil {
		return false, err
	}
	p := s.store.Image().Partition(kafka.TopicPartition{Topic: topic})
	return p != nil && p.LeaderEpoch == epoch, nil
}

func encodeSchemas(codecs *record.Codecs, records []coordinator.Record) []byte {
	size := 0
	for _, r := range records {
		size += len(r.Key) + len(r.Value)
	}
	defer codecs.Admit(size)()
	var content bytes.Buffer
	w, _ := gzip.NewWriterLevel(&content, gzip.BestSpeed) // the level is valid, and writes to memory succeed
	b := []byte(schemasMagic)
	for _, r := range records {
		b = append(binary.AppendUvarint(b, uint64(len(r.Key))), r.Key...)
		b = append(binary.AppendUvarint(b, uint64(len(r.Value))), r.Value...)
		_, _ = w.Write(b)
		b = b[:0]
	}
	_, _ = w.Write(b)
	_ = w.Close()
	return content.Bytes()
}

// Load returns the records of a saved copy of the registry.
func (s *Schemas) Load(ctx context.Context, key string) ([]coordinator.Record, error) {
	content, err := bucket.ReadAll(ctx, s.bucket, key, schemaCopyMax)
	if err != nil {
		return nil, err
	}
	records, err := decodeSchemas(content)
	if err != nil {
		return nil, fmt.Errorf("%s/%s is damaged; delete it to use the copy before it: %w", s.bucket.Name(), key, err)
	}
	return records, nil
}

func decodeSchemas(content []byte) (records []coordinator.Record, err error) {
	unzipped, err := gzip.NewReader(bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	in := bufio.NewReader(unzipped)
	if line, _ := in.ReadSlice('\n'); string(line) != schemasMagic {
		return nil, fmt.Errorf("it begins with %.30q", line)
	}
	for {
		if _, err := in.Peek(1); errors.Is(err, io.EOF) { // gzip has verified the checksum
			return records, nil
		}
		var fields [2][]byte
		for i := range fields {
			size, err := binary.ReadUvarint(in)
			if err == nil && size > schemaRecordMax {
				err = fmt.Errorf("a schema record of %d bytes exceeds the size limit", size)
			}
			if err == nil {
				fields[i] = make([]byte, size)
				_, err = io.ReadFull(in, fields[i])
			}
			if err != nil {
				return nil, err
			}
		}
		records = append(records, coordinator.Record{Key: fields[0], Value: fields[1]})
	}
}
