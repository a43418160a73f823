package format

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"reflect"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
	"chronik/test/lib/golden"
)

// pack writes logs from the given offsets on, each as several partitions, and returns the pack with
// what it must contain.
func pack(t testing.TB, w *PackWriter, logs []*log.Log, from kafka.Offset, maxBytes int) ([]byte, *Pack) {
	t.Helper()
	want := &Pack{Cluster: "cluster", Node: 4, Written: 1_800_000_000_123}
	w.Reset()
	for i, l := range logs {
		p := kafka.TopicPartition{Topic: kafka.TopicID{byte(i / 3)}, Partition: int32(i%3) * 200}
		at := from
		for at < l.LogEnd() {
			next, err := w.Add(l, p, 5, at, l.LogEnd(), maxBytes)
			if err != nil || next <= at {
				t.Fatalf("offset %d follows %d: %v", next, at, err)
			}
			at = next
		}
		want.Ends = append(want.Ends, PackEnd{Partition: p, LeaderEpoch: 5, LogStart: 1, Start: from, End: at, HighWatermark: at + kafka.Offset(i)})
	}
	want.Entries, want.Bytes = w.entries, int64(w.Len())
	b, err := w.Finish(want.Cluster, want.Node, want.Written, want.Ends)
	if err != nil {
		t.Fatal(err)
	}
	return b, want
}

// TestPack writes packs with random logs and reads them again.
func TestPack(t *testing.T) {
	var w PackWriter
	for seed := range testkit.Seeds(t, 30, 10) {
		rng := rand.New(rand.NewPCG(seed, 1))
		var logs []*log.Log
		for range rng.IntN(8) {
			logs = append(logs, newLog(t, 8+rng.IntN(20), 1<<rng.IntN(15)))
		}
		from := kafka.Offset(rng.IntN(4))
		b, want := pack(t, &w, logs, from, 1+rng.IntN(50_000))
		p, err := OpenPack(bytes.NewReader(b), int64(len(b)))
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if len(want.Entries) == 0 {
			want.Entries, want.Ends = nil, nil
		}
		if !reflect.DeepEqual(p, want) {
			t.Fatalf("seed %d: read %+v\nwrote %+v", seed, p, want)
		}
		checkPack(t, b, p, logs, from)
	}
}

// checkPack compares the batches of each partition with its log.
func checkPack(t *testing.T, b []byte, p *Pack, logs []*log.Log, from kafka.Offset) {
	t.Helper()
	got := map[kafka.TopicPartition][]byte{}
	markers := 0
	for _, e := range p.Entries {
		if err := e.Check(b[e.Position:][:e.Length]); err != nil {
			t.Fatal(err)
		}
		got[e.Partition] = append(got[e.Partition], b[e.Position:][:e.Length]...)
		markers += len(e.Markers)
	}
	for i, l := range logs {
		var want []byte
		for at := from; at < l.LogEnd(); {
			var err error
			if want, at, err = l.ReadCopy(want, at, 1<<20, l.LogEnd(), true); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(got[p.Ends[i].Partition], want) {
			t.Fatalf("partition %d has %d bytes instead of %d", i, len(got[p.Ends[i].Partition]), len(want))
		}
	}
	if markers != len(logs) { // each log has one
		t.Errorf("%d markers in %d logs", markers, len(logs))
	}
}

// TestPackWithinBatch adds a log from within a batch, where DeleteRecords has moved its start.
func TestPackWithinBatch(t *testing.T) {
	l := newLog(t, 0, 10)
	for range 2 {
		b := record.NewBuilder()
		for i := range 3 {
			b.Add(int64(i), nil, []byte("value"))
		}
		if _, err := l.Append(b.Build(), 1, record.FromClient); err != nil {
			t.Fatal(err)
		}
	}
	var w PackWriter
	next, err := w.Add(l, partition, 1, 1, 6, 1)
	if err != nil || next != 3 || w.entries[0].Start != 0 || w.entries[0].Check(w.buf) != nil {
		t.Errorf("the entry %+v ends at %d: %v", w.entries, next, err)
	}
}

func readPack(b []byte) error {
	p, err := OpenPack(bytes.NewReader(b), int64(len(b)))
	if err != nil {
		return err
	}
	for _, e := range p.Entries {
		if err := e.Check(b[e.Position:][:e.Length]); err != nil {
			return err
		}
	}
	return nil
}

// TestDamagedPacks flips bits and cuts packs: OpenPack or Check must notice each.
func TestDamagedPacks(t *testing.T) {
	b, _ := pack(t, &PackWriter{}, []*log.Log{newLog(t, 10, 100), newLog(t, 12, 300)}, 0, 2000)
	for seed := range testkit.Seeds(t, 400, 100) {
		rng := rand.New(rand.NewPCG(seed, 2))
		at := rng.IntN(len(b))
		if seed%2 == 0 { // half of them after the batches
			at = len(b) - 1 - rng.IntN(250)
		}
		broken := bytes.Clone(b)
		broken[at] ^= 1 << rng.IntN(8)
		if readPack(broken) == nil {
			t.Errorf("seed %d: a changed bit at %d of %d was not noticed", seed, at, len(b))
		}
		if n := rng.IntN(len(b)); readPack(b[:n]) == nil {
			t.Errorf("seed %d: a pack cut at %d was accepted", seed, n)
		}
	}
	if err := readPack(b); err != nil {
		t.Error(err)
	}
}

// TestPackFormat pins the format of format-pack.md byte for byte.
func TestPackFormat(t *testing.T) {
	b, want := pack(t, &PackWriter{}, []*log.Log{newLog(t, 7, 10), newLog(t, 8, 20)}, 0, 400)
	stored := golden.Check(t, "pack", b)
	if p, err := OpenPack(bytes.NewReader(stored), int64(len(stored))); err != nil || !reflect.DeepEqual(p, want) {
		t.Errorf("the pack was read as %+v instead of %+v: %v", p, want, err)
	}
}

func idlePack(t *testing.T, partitions int32, lineage Epochs) ([]byte, []PackEnd) {
	var ends []PackEnd
	for i := range partitions {
		ends = append(ends, PackEnd{
			Partition: kafka.TopicPartition{Partition: i}, LeaderEpoch: 12,
			Start: 5_000_000, End: 5_000_000, HighWatermark: 5_000_000, Lineage: lineage,
		})
	}
	b, err := (&PackWriter{}).Finish("cluster", 4, 1_800_000_000_123, ends)
	if err != nil {
		t.Fatal(err)
	}
	return b, ends
}

var twoEpochs = Epochs{{Epoch: 9, Offset: 4_000_000}, {Epoch: 12, Offset: 5_000_000}}

func TestPackFormatWithLineages(t *testing.T) {
	b, want := idlePack(t, 2, twoEpochs)
	stored := golden.Check(t, "pack with lineages", b)
	p, err := OpenPack(bytes.NewReader(stored), int64(len(stored)))
	if err != nil || !reflect.DeepEqual(p.Ends, want) {
		t.Errorf("the pack was read as %+v: %v", p, err)
	}
	if b, _ = idlePack(t, 1, Epochs{twoEpochs[1], twoEpochs[0]}); readPack(b) == nil {
		t.Error("a descending lineage was read")
	}
}

// Each pack repeats the lineages of all idle partitions.
func TestSizeOfLineages(t *testing.T) {
	without, _ := idlePack(t, 10_000, nil)
	with, _ := idlePack(t, 10_000, twoEpochs)
	t.Logf("%d bytes without lineages, %d with them", len(without), len(with))
	if added := len(with) - len(without); added > 11*10_000 {
		t.Errorf("lineages add %d bytes", added)
	}
}

// TestListPacks lists packs of two clusters in one directory.
func TestListPacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := buckettest.NewMem(clock.System{}, 0)
		keys := []string{PackKey("a", "x", 2, 70), PackKey("a", "x", 10, 60), PackKey("a", "y", 2, 65), PackKey("a", "x", 2, 1_800_000_000_000), "a/packs/x/0000000002/note",
			"a/packs/x/2/00000000000000000050"}
		for _, key := range keys {
			if err := b.Create(t.Context(), key, bytes.NewReader([]byte("abc")), 3); err != nil {
				t.Fatal(err)
			}
		}
		got, err := ListPacks(t.Context(), b, "a", "x")
		want := []PackObject{{keys[1], "x", 10, 60, 3}, {keys[0], "x", 2, 70, 3}, {keys[3], "x", 2, 1_800_000_000_000, 3}}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("listed %+v, %v", got, err)
		}
	})
}

// FuzzPack opens arbitrary footers and sections, with valid checksums where the fuzzer does not
// find them.
func FuzzPack(f *testing.F) {
	b, _ := pack(f, &PackWriter{}, []*log.Log{newLog(f, 8, 30), newLog(f, 7, 30)}, 0, 500)
	f.Add(b, true)
	f.Add(b[:50], false)
	f.Fuzz(func(t *testing.T, b []byte, seal bool) {
		if seal {
			b = sealPack(bytes.Clone(b))
		}
		p, err := OpenPack(bytes.NewReader(b), int64(len(b)))
		if err != nil {
			return
		}
		for _, e := range p.Entries {
			if e.Length <= 0 || e.Position < 0 || e.Position+e.Length > p.Bytes || e.End <= e.Start || e.Start < 0 {
				t.Fatalf("invalid entry %+v of %d bytes", e, p.Bytes)
			}
			_ = e.Check(b[e.Position:][:e.Length])
		}
		for _, e := range p.Ends {
			if e.Start < 0 || e.End < e.Start || e.HighWatermark < e.End || e.LogStart < 0 {
				t.Fatalf("invalid end %+v", e)
			}
		}
	})
}

// sealPack corrects the checksums of a pack, as far as its lengths allow.
func sealPack(b []byte) []byte {
	if len(b) < packFooterSize {
		return b
	}
	footer := b[len(b)-packFooterSize:]
	end := len(b) - packFooterSize
	for i := packSections - 1; i >= 0; i-- {
		length := int(binary.BigEndian.Uint32(footer[28+8*i:]))
		if length > end {
			return b
		}
		binary.BigEndian.PutUint32(footer[32+8*i:], crc32c.Sum(b[end-length:end]))
		end -= length
	}
	copy(footer, packFormat(false).Seal(bytes.Clone(footer[:packFooterSize-4])))
	return b
}
