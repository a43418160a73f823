package datafile

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/format"

	"chronik/internal/base/record"
)

// TestEncodingsOfVectorizedReader: the columns of fields have only the encodings that Iceberg's
// vectorized reader knows before 1.10, also after a dictionary is full.
func TestEncodingsOfVectorizedReader(t *testing.T) {
	s, f := statedFormat(t, "n long, at timestamptz, clock time, day date, price decimal(12,2), big decimal(30,0), id uuid, x double, b boolean, s string")
	w := NewWriter(s, f)
	for i := range 2 * dictionaryMax / 1000 {
		value := fmt.Appendf(nil, `{"n":%d,"at":"2026-12-24T08:00Z","clock":"08:00","day":"2026-12-24","price":1,"big":1,"x":0.5,"b":true,"s":"%01000d"}`, i, i)
		if err := w.Add(0, &record.Record{Value: value}); err != nil {
			t.Fatal(err)
		}
	}
	written, err := w.Close()
	if err != nil {
		t.Fatal(err)
	}
	file, err := parquet.OpenFile(bytes.NewReader(written.Content), int64(len(written.Content)))
	if err != nil {
		t.Fatal(err)
	}
	known := []format.Encoding{format.Plain, format.RLE, format.RLEDictionary}
	for _, c := range file.Metadata().RowGroups[0].Columns {
		for _, encoding := range c.MetaData.Encoding {
			if c.MetaData.PathInSchema[0] != "kafka" && !slices.Contains(known, encoding) {
				t.Errorf("column %v has the encoding %v", c.MetaData.PathInSchema, encoding)
			}
		}
	}
}
