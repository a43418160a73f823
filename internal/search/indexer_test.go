package search

import (
	"strconv"
	"testing"

	"chronik/internal/kafka"
	"chronik/internal/record"
	"chronik/internal/search/index"
)

func (w *world) files(partition int32) []indexFile {
	w.t.Helper()
	files, err := w.nodes[0].folder(kafka.TopicPartition{Topic: w.id, Partition: partition}).files()
	if err != nil {
		w.t.Fatal(err)
	}
	return files
}

// Large records in one partition do not shrink the index files of others.
func TestFileSizeOfEachPartition(t *testing.T) {
	w := newWorld(t, 1, 2)
	var block []byte // words that fill a filter
	for i := range int64(8000) {
		block = append(strconv.AppendInt(block, 100_000+i*37, 36), ' ')
	}
	for range index.BlocksMax {
		b := record.NewBuilder()
		b.Add(w.time, nil, block)
		w.logs[0].append(b, &w.codecs, false)
	}
	w.fill(1, index.BlocksMax/2)
	x := newIndexer(w.nodes[0])
	x.pass(t.Context())
	if files := w.files(0); len(files) != 1 || files[0].blocks != index.BlocksMax {
		t.Fatalf("the large records do not fill a file: %+v", files)
	}
	if files := w.files(1); len(files) != 1 || files[0].start != 0 {
		t.Errorf("the small records have the files %+v, want one for all", files)
	}
	if x.forget(nil); len(x.perFile) > 0 {
		t.Errorf("sizes of deleted partitions stay: %v", x.perFile)
	}
}
