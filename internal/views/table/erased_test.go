package table

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/twmb/avro/ocf"

	"chronik/internal/base/clock"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/iceberg"
)

// erasures is a history in which each record has a text of its own in its key, header and value.
type erasures struct {
	*history
	texts map[metadata.ErasureID][]string // of the erased records
}

func newErasures(t *testing.T, seed uint64, settings ...string) *erasures {
	h := &history{rng: rand.New(rand.NewPCG(seed, 0)), bucket: buckettest.NewMem(clock.System{}, seed)}
	keys := map[string]string{"chronik.table.interval.ms": "20000"}
	for _, s := range settings {
		key, value, _ := strings.Cut(s, "=")
		keys[key] = value
	}
	h.cluster = newCluster(t, h.bucket, 3, keys)
	h.value = func(n int) record.Record {
		text := fmt.Sprintf("<%d>", n)
		r := json1(`{"customer":{"id":%q}}`, text)
		r.Key, r.Headers = []byte(text), []record.Header{{Key: "customer", Value: []byte(text)}}
		return r
	}
	for id := range kafka.BrokerID(3) {
		h.meta.Apply(clustertest.Registered(metadata.Broker{ID: id + 1}))
		h.start(id + 1)
	}
	return &erasures{h, map[metadata.ErasureID][]string{}}
}

// add appends n records to a partition.
func (h *erasures) add(partition, n int) {
	for range n {
		h.n++
		r := h.value(h.n)
		r.Timestamp += int64(h.n)
		h.produce(partition, r)
	}
}

// erase starts an erasure of a partition's records.
func (h *erasures) erase(partition int32, offsets ...kafka.Offset) metadata.ErasureID {
	var ranges []erased.Range
	var texts []string
	h.mu.Lock()
	for _, o := range offsets {
		ranges = append(ranges, erased.Range{From: o, End: o + 1, Epoch: h.mu.wrote[partition][o]})
		texts = append(texts, string(h.mu.logs[partition][o].Key))
	}
	h.mu.Unlock()
	id := kafka.TopicPartition{Topic: topicID, Partition: partition}
	cmd := &metadata.Erase{Request: [16]byte{byte(len(h.texts) + 1)}, Searched: []kafka.TopicID{topicID},
		Partitions: []metadata.ErasedPartition{{Partition: id, Offsets: erased.ListOf(ranges...).Pack()}}}
	if err := h.meta.Execute(metadata.ChangeErasures{Erase: cmd}); err != nil {
		h.t.Fatal(err)
	}
	e := h.meta.Image().ErasureOf(cmd.Request)
	h.texts[e.ID] = texts
	return e.ID
}

// waiting returns what the nodes say that an erasure waits for.
func (h *erasures) waiting(id metadata.ErasureID) (all string) {
	img := h.meta.Image()
	for node := range kafka.BrokerID(3) {
		all += h.mu.nodes[node+1].CheckErasure(img, img.Erasure(id))
	}
	return all
}

// pass lets time pass. It completes each erasure at once when the nodes allow that, and then checks
// that no file has the records.
func (h *erasures) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(5 * time.Second) {
		img := h.meta.Image()
		for e := range img.PendingErasures() {
			if h.waiting(e.ID) != "" {
				continue
			}
			done := &metadata.ErasureProgress{ID: e.ID, Layout: img.ErasureLayout(e), Waiting: map[string]string{}}
			for _, place := range metadata.ErasurePlaces {
				done.Waiting[place] = ""
			}
			if err := h.meta.Execute(metadata.ChangeErasures{Progress: done}); err != nil {
				h.t.Fatal(err)
			}
			h.bucket.SetFaults(buckettest.Faults{})
			h.wantGone(e.ID)
		}
	}
}

func (h *erasures) wantGone(id metadata.ErasureID) {
	h.t.Helper()
	if !h.meta.Image().Erasure(id).Complete() {
		h.t.Fatalf("erasure %d waits: %s", id, h.waiting(id))
	}
	if keys := h.holding(h.texts[id]...); keys != nil {
		h.t.Fatalf("erasure %d is complete, but one of %s is in %s", id, h.texts[id], keys)
	}
}

// holding returns the files that have any of the texts, once they are decoded.
func (h *erasures) holding(texts ...string) (keys []string) {
	for o, err := range h.bucket.List(h.t.Context(), "", "") {
		var content []byte
		if err == nil {
			content, err = bucket.ReadAll(h.t.Context(), h.bucket, o.Key, 1<<30)
		}
		if err == nil {
			content, err = decoded(o.Key, content)
		}
		if err != nil && !errors.Is(err, bucket.ErrNotFound) {
			h.t.Fatal(o.Key, err)
		}
		if slices.ContainsFunc(texts, func(text string) bool { return bytes.Contains(content, []byte(text)) }) {
			keys = append(keys, o.Key)
		}
	}
	return keys
}

// decoded returns all values of a file, and its bounds.
func decoded(key string, content []byte) (plain []byte, err error) {
	switch path.Ext(key) {
	case ".avro":
		r, err := ocf.NewReader(bytes.NewReader(content))
		for err == nil {
			var item any
			err = r.Decode(&item)
			plain = fmt.Appendf(plain, "%s", item)
		}
		if errors.Is(err, io.EOF) {
			return plain, nil
		}
		return nil, err
	case ".parquet":
		f, err := parquet.OpenFile(bytes.NewReader(content), int64(len(content)))
		if err != nil {
			return nil, err
		}
		for _, group := range f.Metadata().RowGroups {
			for _, c := range group.Columns {
				plain = slices.Concat(plain, c.MetaData.Statistics.MinValue, c.MetaData.Statistics.MaxValue)
			}
		}
		r, rows := parquet.NewReader(f), make([]parquet.Row, f.NumRows())
		if n, err := r.ReadRows(rows); n < len(rows) {
			return nil, fmt.Errorf("%d of %d rows: %w", n, len(rows), err)
		}
		return fmt.Appendf(plain, "%v", rows), r.Close()
	}
	return content, nil
}

// wantOthers checks that the table has each record once that was not erased.
func (h *erasures) wantOthers(t *testing.T) {
	for id := range kafka.BrokerID(3) {
		h.kill(id + 1)
	}
	for _, texts := range h.texts {
		for _, log := range h.mu.logs {
			for i := range log {
				if slices.Contains(texts, string(log[i].Key)) {
					log[i].Sequence = aborted
				}
			}
		}
	}
	h.checkStamps(t)
}

func (h *erasures) table() *iceberg.Table {
	t, err := iceberg.Load(h.t.Context(), h.bucket, h.directory())
	if err != nil {
		h.t.Fatal(err)
	}
	return t
}

// Erasures meet lost records, moving leaders, crashes and a failing bucket.
func TestErasureHistories(t *testing.T) {
	for seed := range testkit.Seeds(t, 4, 1) {
		bubble(t, func(t *testing.T) {
			t.Logf("seed %d", seed)
			h := newErasures(t, seed, fmt.Sprint("chronik.table.latest=", seed%2 == 0))
			for range 40 {
				node, partition := kafka.BrokerID(1+h.rng.IntN(3)), int32(h.rng.IntN(3))
				switch n := len(h.mu.logs[partition]); h.rng.IntN(8) {
				case 0, 1:
					h.produceSome()
				case 2:
					h.lose(partition, h.rng.IntN(20))
					h.add(int(partition), h.rng.IntN(20))
				case 3:
					h.lead(partition, node)
				case 4:
					h.kill(node)
					h.start(node)
				case 5:
					h.bucket.SetFaults(h.faults())
				default:
					h.add(int(partition), 2)
					h.erase(partition, kafka.Offset(h.rng.IntN(n+1)), kafka.Offset(n+1))
				}
				h.pass(time.Duration(h.rng.Int64N(int64(time.Minute) << h.rng.IntN(4))))
			}
			h.bucket.SetFaults(buckettest.Faults{})
			h.pass(45 * time.Minute)
			for id := range h.texts {
				h.wantGone(id)
			}
			h.wantOthers(t)
		})
	}
}

// The largest key of a merged file is also in the entries of the files that it has replaced. Both
// tables lose it although they are turned off, and other rows stay in their files.
func TestErasureInTablesThatAreOff(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newErasures(t, 1, "chronik.table.latest=true")
		time.Sleep(time.Second) // between two commits
		for range 13 {
			h.add(0, 3)
			time.Sleep(20 * time.Second)
		}
		h.meta.Apply(clustertest.Configured("orders", map[string]string{"chronik.table": "none"}))
		time.Sleep(time.Minute)
		held, last := strings.Join(h.holding("<9>"), " "), h.holding("<39>")
		if !strings.Contains(held, "/latest/data/") || !strings.Contains(held, ".avro") {
			t.Fatalf("the record is only in %s", held)
		}
		id := h.erase(0, 8)
		if h.pass(9 * time.Minute); len(h.table().Meta.Snapshots) != 1 || h.holding("<9>") == nil {
			t.Errorf("there are %d snapshots, or running queries have lost their files", len(h.table().Meta.Snapshots))
		}
		h.pass(10 * time.Minute)
		h.wantGone(id)
		untouched := func(key string) bool { return strings.Contains(key, "/data/") && slices.Contains(last, key) }
		if !slices.ContainsFunc(h.holding("<39>"), untouched) {
			t.Error("a file without the record was rewritten")
		}
		if statuses := h.mu.nodes[1].Statuses(); len(statuses) > 0 {
			t.Errorf("a table that is off has the status %+v", statuses)
		}
		h.wantOthers(t)
	})
}

// An election gives an erased record's offset to a stranger, whose row stays. The tag that has kept
// the lost row ends.
func TestErasureSparesReusedOffset(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newErasures(t, 1)
		h.add(0, 10)
		time.Sleep(time.Minute)
		previewed := erased.ListOf(erased.Range{From: 8, End: 9, Epoch: h.epoch(0)})
		h.lose(0, 3)
		h.add(0, 5)
		if time.Sleep(time.Minute); !h.table().Meta.Tagged() {
			t.Fatal("the lost rows have no tag")
		}
		part := metadata.ErasedPartition{Partition: kafka.TopicPartition{Topic: topicID}, Offsets: previewed.Pack()}
		cmd := &metadata.Erase{Request: [16]byte{1}, Partitions: []metadata.ErasedPartition{part}}
		if err := h.meta.Execute(metadata.ChangeErasures{Erase: cmd}); err != nil {
			t.Fatal(err)
		}
		h.texts[1] = []string{"<9>"}
		h.pass(12 * time.Minute)
		h.wantGone(1)
		h.wantOthers(t)
	})
}

// A table that is off has not noticed that its last rows are lost. They are erased all the same.
func TestErasureOfLostRowInTableThatIsOff(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newErasures(t, 1)
		h.add(1, 10)
		time.Sleep(time.Minute)
		h.meta.Apply(clustertest.Configured("orders", map[string]string{"chronik.table": "none"}))
		h.kill(1)
		id := h.erase(1, 8)
		h.lose(1, 3)
		h.start(1)
		h.pass(12 * time.Minute)
		h.wantGone(id)
	})
}

// A record that the table has never had costs it no history.
func TestErasureWithoutRowsKeepsSnapshots(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newErasures(t, 1)
		for range 3 {
			h.add(0, 2)
			time.Sleep(30 * time.Second)
		}
		first := h.table().Meta.Snapshots[0].SnapshotID
		h.add(0, 2)
		id := h.erase(0, 6)
		h.pass(12 * time.Minute)
		if h.wantGone(id); h.table().Meta.Snapshots[0].SnapshotID != first {
			t.Error("the first snapshot is gone")
		}
		h.wantOthers(t)
	})
}

// A rollback in a copied bucket keeps data files that may have the only copy of their records.
func TestErasureSparesKeptFiles(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newErasures(t, 1)
		ctx := t.Context()
		for range 2 {
			h.add(0, 2)
			time.Sleep(time.Minute)
		}
		table := h.table()
		for i, text := range []string{"<1>", "<3>"} {
			key := h.holding(text)[0]
			content, err := bucket.ReadAll(ctx, h.bucket, key, 1<<20)
			if err == nil {
				err = bucket.Write(ctx, h.bucket, fmt.Sprintf("%s/kept-%d.parquet", path.Dir(key), i), content)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		kept := map[string]string{"chronik.data-kept-until": fmt.Sprint(time.Now().UnixMilli())}
		if _, err := table.Amend(ctx, kept, time.Now()); err != nil {
			t.Fatal(err)
		}
		id := h.erase(0, 0)
		h.pass(12 * time.Minute)
		h.wantGone(id)
		if held := strings.Join(h.holding("<3>"), " "); !strings.Contains(held, "/kept-1.parquet") {
			t.Errorf("the other records are only in %s", held)
		}
		notes := strings.Join(h.meta.Image().Erasure(id).Notes, "\n")
		if !strings.Contains(notes, "that a rollback has kept") || !strings.Contains(notes, "object versions") {
			t.Errorf("the notes are %q", notes)
		}
	})
}

func TestErasureWaitsForTableOfDeletedTopic(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newErasures(t, 1)
		h.add(0, 3)
		time.Sleep(time.Minute)
		dir := h.directory()
		h.kill(1)
		id := h.erase(0, 1)
		if err := h.meta.Execute(decide.DeleteTopic{ID: topicID}); err != nil {
			t.Fatal(err)
		}
		h.start(1)
		if h.pass(30 * time.Minute); !strings.Contains(h.waiting(id), "delete memory:test/"+dir) {
			t.Fatalf("the erasure waits for %q", h.waiting(id))
		}
		if _, err := iceberg.RemoveDerived(t.Context(), h.bucket, dir, func() error { return nil }); err != nil {
			t.Fatal(err)
		}
		h.pass(time.Minute)
		h.wantGone(id)
	})
}

func TestScanRows(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newErasures(t, 1)
		values := []string{
			`{"Id":"a\"b","id":1,"items":[{"qty":2,"tags":["x","y"]},{"tags":[]},null],"none":[],"ok":true}`,
			`{"id":1.5,"user":{"name":"é"}}`, `{"id":"text","user":7}`, `no JSON`,
		}
		var want []string
		for i, v := range append(values, "") {
			r := json1("%s", v)
			r.Key, r.Headers = []byte{byte(i)}, []record.Header{{Key: "a", Value: []byte("b")}, {Key: "c"}}[:i%3]
			h.produce(2, r)
			want = append(want, fmt.Sprintf("2 %d %d %q %q %s", i, r.Timestamp, r.Key, r.Headers, v))
			time.Sleep(time.Minute) // each file has other columns
		}
		var got []string
		found, err := h.mu.nodes[3].ScanRows(t.Context(), h.meta.Image().Topic("orders"), func(r *Row) error {
			got = append(got, fmt.Sprintf("%d %d %d %q %q %s", r.Partition, r.Offset, r.Timestamp, r.Key, r.Headers, r.Value))
			return nil
		})
		if slices.Sort(got); err != nil || found != (Scanned{Exists: true}) || !slices.Equal(got, want) {
			t.Errorf("%+v, %v; the rows are\n%s\nwant\n%s", found, err, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	})
}

func TestScanRowsWithSchema(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const text = `{"type": "record", "name": "R", "fields": [
			{"name": "user", "type": ["null", {"type": "record", "name": "U", "fields": [{"name": "id", "type": "string"}]}]},
			{"name": "tags", "type": {"type": "map", "values": {"type": "array", "items": "long"}}},
			{"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}}]}`
		c := newCluster(t, buckettest.NewMem(clock.System{}, 1), 1, map[string]string{"chronik.table.value": "registry"})
		c.schemas = &schemas{texts: map[uint32]string{1: text}}
		for _, value := range []string{
			"\x02\x06c42" + "\x04\x02a\x04\x02\x04\x00\x02b\x00\x00" + "\x04\x04\xd2",
			"\x00" + "\x00" + "\x02\xfb",
		} {
			c.produce(0, record.Record{Timestamp: 1, Value: []byte("\x00\x00\x00\x00\x01" + value)})
		}
		n := c.start(1)
		time.Sleep(time.Minute)
		var got []string
		_, err := n.ScanRows(t.Context(), c.meta.Image().Topic("orders"), func(r *Row) error {
			// The entries of an Avro map have no order.
			got = append(got, strings.Replace(string(r.Value), `{"b":[],"a":[1,2]}`, `{"a":[1,2],"b":[]}`, 1))
			return nil
		})
		want := []string{`{"user":{"id":"c42"},"tags":{"a":[1,2],"b":[]},"price":12.34}`, `{"tags":{},"price":-0.05}`}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("the rows are %q, %v", got, err)
		}
	})
}

// The removal of lost rows leaves an entry with the bounds of their file, in a manifest whose other
// files an erasure has no reason to touch.
func TestErasureOfBoundsOfDeletedFile(t *testing.T) {
	bubble(t, func(t *testing.T) {
		ctx, b := t.Context(), buckettest.NewMem(clock.System{}, 1)
		file := func(name, bound string) []iceberg.DataFile {
			return []iceberg.DataFile{{Path: iceberg.Location(b, "t/data/"+name), Format: "PARQUET", Records: 1,
				LowerBounds: []iceberg.KeyedBytes{{ID: 1, Value: []byte(bound)}}}}
		}
		h := &erasures{history: &history{cluster: &cluster{t: t}, bucket: b}}
		table, err := iceberg.Create(b, "t").Append(ctx, file("old", "<1>"), iceberg.Change{})
		var m *iceberg.Merge
		if err == nil {
			m, err = table.Containing(ctx, func(*iceberg.DataFile) bool { return true })
		}
		if err == nil {
			table, err = table.Overwrite(ctx, m, file("new", "<2>"), iceberg.Change{Tag: "lost"})
		}
		if err == nil {
			table, err = table.Erase(ctx, nil, iceberg.Change{})
		}
		if err == nil {
			_, err = table.DeleteUnnamed(ctx, time.Now(), nil)
		}
		if err != nil || h.holding("<1>") != nil || h.holding("<2>") == nil {
			t.Errorf("%v; the bound is in %v", err, h.holding("<1>"))
		}
	})
}
