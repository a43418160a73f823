package search

import (
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// A search keeps only as many records in memory as its answer has room for, even if all match.
func TestMatches(t *testing.T) {
	for _, oldest := range []bool{false, true} {
		m := matches{ask: &Request{Since: NoTime, Until: math.MaxInt64, Bytes: 10_000, Oldest: oldest}, room: 1000}
		for i := range kafka.Offset(100) {
			if err := m.add(&record.View{Offset: i, Value: make([]byte, 1000)}, [2][]byte{}); err != nil {
				t.Fatal(err)
			}
			if len(m.records) > 20 {
				t.Fatalf("oldest %v: %d records of 1000 bytes are kept for an answer of %d", oldest, len(m.records), m.ask.Bytes)
			}
		}
		want := kafka.Offset(0)
		if !oldest {
			m.keepLast()
			want = 90
		}
		if len(m.records) != 10 || m.records[0].Offset != want || m.records[9].Offset != want+9 || !m.more {
			t.Errorf("oldest %v: %d records from offset %d on, more %v", oldest, len(m.records), m.records[0].Offset, m.more)
		}
	}
}

// A search does not copy a key or headers of any size, and says what it has left out.
func TestOversizedKeyAndHeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7, 1)
		for _, s := range w.nodes {
			s.resultBytes = 4 << 20
		}
		for value, r := range map[string]record.Record{"key": {Key: make([]byte, 2<<20)}, "headers": {Headers: make([]record.Header, 30_000)}} {
			b := record.NewBuilder()
			b.Add(w.time, r.Key, []byte(value), r.Headers...)
			w.logs[0].append(b, &w.codecs)
			found, names := w.search(&Search{Query: value, Since: NoTime, Until: math.MaxInt64, Limit: 1})
			if len(names) > 0 || len(found.Missing) != 1 || !strings.Contains(found.Missing[0].Reason, "exceed the 1 MiB") {
				t.Errorf("%s: %d records, missing %v", value, len(names), found.Missing)
			}
		}
	})
}

// A search for a few large records does not read thousands of them, with or without an index.
func TestLargeRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 7, 1)
		for _, s := range w.nodes {
			s.callTime = time.Minute // a busy machine may need several calls otherwise, which read the same again
		}
		l, value := w.logs[0], []byte(strings.Repeat("payment ", 25_000))
		for range 200 { // 40 MB
			b := record.NewBuilder()
			b.Add(w.time, nil, value)
			l.append(b, &w.codecs)
		}
		for _, indexed := range []bool{false, true} {
			for _, oldest := range []bool{false, true} {
				l.read = 0
				if _, names := w.search(&Search{Query: "payment", Since: NoTime, Until: math.MaxInt64, Limit: 1, Oldest: oldest}); len(names) != 1 || l.read > 24<<20 {
					t.Errorf("indexed %v, oldest %v: found %d records after reading %d bytes", indexed, oldest, len(names), l.read)
				}
			}
			w.index()
		}
	})
}
