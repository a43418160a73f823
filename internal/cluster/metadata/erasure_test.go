package metadata

import (
	"reflect"
	"runtime"
	"testing"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/test/lib/golden"
)

var erasedID = kafka.TopicPartition{Topic: kafka.TopicID{1}}

func erasureRecord(m *pb.ErasuresChanged) *pb.Record {
	return &pb.Record{Kind: &pb.Record_ErasuresChanged{ErasuresChanged: m}}
}

func startOfErasure(id ErasureID, ranges ...erased.Range) *pb.Record {
	e := &Erasure{ID: id, Request: [16]byte{byte(id)}, By: "User:dpo", Notes: []string{"a note"}, Searched: []kafka.TopicID{{1}, {2}}}
	e.Partitions = []ErasedPartition{{erasedID, erased.ListOf(ranges...).Pack()}}
	return erasureRecord(&pb.ErasuresChanged{Started: ErasureMessage(e)})
}

func endOfErasure(id ErasureID) *pb.Record {
	done := ConfigEntries(map[string]string{PlaceReplicas: "", PlaceBucket: "", PlaceTables: ""})
	return erasureRecord(&pb.ErasuresChanged{Progress: &pb.ErasureProgress{Id: int64(id), Waiting: done}})
}

func erasableTopic() []*pb.Record {
	topic := &pb.TopicCreated{Name: "t", Id: erasedID.Topic[:], Partitions: []*pb.Partition{{Replicas: []int32{1}}}}
	return []*pb.Record{
		{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: 19}}},
		{Kind: &pb.Record_TopicCreated{TopicCreated: topic}},
	}
}

func TestFormatsOfErasures(t *testing.T) {
	progress := &pb.ErasureProgress{Id: 2, State: ConfigEntries(map[string]string{"k": "v"}),
		Waiting: ConfigEntries(map[string]string{PlaceReplicas: "node 3 is down", PlaceBucket: ""})}
	encoded, err := EncodeEntry(&pb.Entry{TimeMs: 1 << 40, Records: append(erasableTopic(),
		startOfErasure(1, erased.Range{From: 3, End: 5, Epoch: 2}), endOfErasure(1),
		startOfErasure(2, erased.Range{From: 9, End: 10, Epoch: 4, OrEarlier: true}),
		erasureRecord(&pb.ErasuresChanged{Progress: progress}))})
	if err != nil {
		t.Fatal(err)
	}
	entry, err := DecodeEntry(golden.Check(t, "entry with erasures", encoded))
	if err != nil {
		t.Fatal(err)
	}
	applied, events := Empty().Apply(1, entry)
	decoded, err := DecodeSnapshot(golden.Check(t, "snapshot with erasures", applied.EncodeSnapshot()))
	if err != nil {
		t.Fatal(err)
	}
	if _, ok := events[len(events)-1].(ErasuresChanged); !ok {
		t.Errorf("events %+v", events)
	}
	for e := range applied.Erasures() {
		if got := decoded.Erasure(e.ID); !reflect.DeepEqual(got, e) || e.Complete() != (e.ID == 1) {
			t.Errorf("got %+v\nwant %+v", got, e)
		}
	}
	if l := decoded.Erased(erasedID); l.Count() != 3 || !l.Has(1, 9) || l.Has(1, 3) || decoded.Erasure(2).State["k"] != "v" {
		t.Errorf("the list is %x", l.Pack())
	}
}

// BenchmarkMillionErased reports the memory of a million erased records, of which no two are
// neighbours. It keeps as many images as the bus does, after as many erasures of one record.
func BenchmarkMillionErased(b *testing.B) {
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc) / 1e6
	}
	for b.Loop() {
		before := heap()
		img, _ := Empty().Apply(1, &pb.Entry{Records: erasableTopic()})
		var id ErasureID
		erase := func(ranges ...erased.Range) {
			id++
			img, _ = img.Apply(Offset(id+1), &pb.Entry{TimeMs: 1, Records: []*pb.Record{startOfErasure(id, ranges...), endOfErasure(id)}})
		}
		for round := range kafka.Offset(10) {
			var ranges []erased.Range
			for i := range kafka.Offset(ErasedRecordsMax) {
				ranges = append(ranges, erased.Range{From: i*1000 + round*10, End: i*1000 + round*10 + 1})
			}
			erase(ranges...)
		}
		b.ReportMetric(heap()-before, "MB")
		b.ReportMetric(float64(len(img.EncodeSnapshot()))/1e6, "snapshot-MB")
		var images []*Image
		for i := range kafka.Offset(1024) {
			erase(erased.Range{From: i*97_000 + 500, End: i*97_000 + 501})
			images = append(images, img)
		}
		b.ReportMetric(heap()-before, "with-history-MB")
		runtime.KeepAlive(images)
	}
}
