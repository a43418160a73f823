package metadata

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// bigImage returns an image with topics of that many partitions, all led by broker 1.
func bigImage(topics, partitions int) *Image {
	img, _ := Empty().Apply(1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: &pb.BrokerRegistered{
		Id: 1, Incarnation: make([]byte, 16), Directory: make([]byte, 16)}}}}})
	for i := range topics {
		c := &pb.TopicCreated{Name: fmt.Sprintf("topic-%d", i), Id: []byte(fmt.Sprintf("%016d", i))}
		for range partitions {
			c.Partitions = append(c.Partitions, &pb.Partition{Replicas: []int32{1}, Isr: []int32{1}, LeaderPlusOne: 2})
		}
		img, _ = img.Apply(Offset(i+2), &pb.Entry{Records: []*pb.Record{{Reason: "made", Kind: &pb.Record_TopicCreated{TopicCreated: c}}}})
	}
	return img
}

func nextEpoch(id kafka.TopicID, index int32) *pb.Entry {
	return &pb.Entry{Records: []*pb.Record{{Reason: "why", Kind: &pb.Record_PartitionChanged{
		PartitionChanged: &pb.PartitionChanged{TopicId: id[:], Index: index, NextLeaderEpoch: true}}}}}
}

func TestHistoryIsBounded(t *testing.T) {
	img := bigImage(1, 2)
	topic := img.Topic("topic-0")
	for i := range 50 {
		img, _ = img.Apply(Offset(100+i), nextEpoch(topic.ID, 1))
	}
	p := img.Topic("topic-0").Partitions.At(1)
	if len(p.History) != historyLength || p.LeaderEpoch != 50 || p.PartitionEpoch != 50 {
		t.Fatalf("%+v", p)
	}
	last := p.History[len(p.History)-1]
	if last.Offset != 149 || last.LeaderEpoch != 50 || last.Reason != "why" || last.Leader != 1 {
		t.Fatalf("last change %+v", last)
	}
}

// From level 12 on, the creation of a partition outlasts its history, also in a snapshot.
func TestCreated(t *testing.T) {
	for _, level := range []compat.Level{compat.CreationOffsets.Level - 1, compat.CreationOffsets.Level} {
		img, _ := bigImage(1, 1).Apply(10, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(level)}}}}})
		id := img.Topic("topic-0").ID
		img, _ = img.Apply(11, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_PartitionChanged{PartitionChanged: &pb.PartitionChanged{
			TopicId: id[:], Index: 1, Whole: &pb.Partition{Replicas: []int32{1}, Isr: []int32{1}, LeaderPlusOne: 2}}}}}})
		for i := range 2 * historyLength {
			again, err := DecodeSnapshot(img.EncodeSnapshot())
			if err != nil {
				t.Fatal(err)
			}
			at, known := again.Topic("topic-0").Partitions.At(1).Created()
			if known != (level.Has(compat.CreationOffsets) || i < historyLength) || known && at != 11 {
				t.Fatalf("level %d, after %d changes: created at %d, known %v", level, i, at, known)
			}
			img, _ = again.Apply(Offset(100+i), nextEpoch(id, 1))
		}
	}
}

func TestCollision(t *testing.T) {
	img, _ := Empty().Apply(1, &pb.Entry{Records: []*pb.Record{
		{Kind: &pb.Record_TopicCreated{TopicCreated: &pb.TopicCreated{Name: "a.b", Id: make([]byte, 16)}}}}})
	for name, want := range map[string]string{"a_b": "a.b", "a.b": "", "a-b": "", "ab": "", "a__b": ""} {
		if got := img.Collision(name); got != want {
			t.Errorf("Collision(%q) = %q, want %q", name, got, want)
		}
	}
	img, _ = img.Apply(2, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_TopicDeleted{TopicDeleted: &pb.TopicDeleted{Id: make([]byte, 16)}}}}})
	if got := img.Collision("a_b"); got != "" {
		t.Errorf("a name collides with the deleted topic %q", got)
	}
}

func TestWasDeletedIsBounded(t *testing.T) {
	img := Empty()
	id := func(i int) kafka.TopicID { return kafka.TopicID{byte(i), byte(i >> 8), 1} }
	for i := range 2 * deletedLength {
		id := id(i)
		img, _ = img.Apply(Offset(i+1), &pb.Entry{Records: []*pb.Record{
			{Kind: &pb.Record_TopicCreated{TopicCreated: &pb.TopicCreated{Name: fmt.Sprint(i), Id: id[:]}}},
			{Kind: &pb.Record_TopicDeleted{TopicDeleted: &pb.TopicDeleted{Id: id[:]}}}}})
	}
	again, err := DecodeSnapshot(img.EncodeSnapshot())
	if err != nil {
		t.Fatal(err)
	}
	for _, img := range []*Image{img, again} {
		if img.WasDeleted(id(deletedLength-1)) || !img.WasDeleted(id(deletedLength)) || !img.WasDeleted(id(2*deletedLength-1)) {
			t.Fatalf("the image has %d deleted topics", len(img.deleted))
		}
	}
}

func TestConfigChangedAt(t *testing.T) {
	r := Resource{Type: BrokerResource}
	set := func(img *Image, offset Offset, m *pb.ConfigChanged) *Image {
		m.ResourceType = int32(BrokerResource)
		img, _ = img.Apply(offset, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_ConfigChanged{ConfigChanged: m}}}})
		return img
	}
	img := set(Empty(), 5, &pb.ConfigChanged{Set: []*pb.ConfigEntry{{Key: "k", Value: "v"}}})
	if at := img.ConfigChangedAt(r); at != 5 {
		t.Fatalf("changed at %d, want 5", at)
	}
	img = set(img, 6, &pb.ConfigChanged{Removed: []string{"k"}})
	if at := img.ConfigChangedAt(r); at != 6 || len(img.Config(r)) != 0 {
		t.Fatalf("changed at %d, want 6; configuration %v, want none", at, img.Config(r))
	}
}

func TestDecodeEntryRefusesUnknownRecords(t *testing.T) {
	// Field 99 is a kind of record that only a newer release has.
	unknown := []byte{0x1a, 0x05, 0x9a, 0x06, 0x02, 0x08, 0x01}
	if _, err := DecodeEntry(unknown); err == nil {
		t.Fatal("a record of an unknown kind was accepted")
	}
	short, _ := EncodeEntry(&pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_TopicDeleted{TopicDeleted: &pb.TopicDeleted{Id: []byte{1}}}}}})
	if _, err := DecodeEntry(short); err == nil {
		t.Fatal("a topic ID of one byte was accepted")
	}
}

// TestSnapshotDamage flips every bit of a small snapshot and truncates it at every length. All
// damage must be detected.
func TestSnapshotDamage(t *testing.T) {
	img := Empty()
	rng := rand.New(rand.NewPCG(1, 1))
	for offset := Offset(1); len(img.EncodeSnapshot()) < 1000; offset++ {
		img, _ = img.Apply(offset, randomEntry(rng))
	}
	snapshot := img.EncodeSnapshot()
	snapshot = snapshot[:len(snapshot):len(snapshot)]
	for i := range min(len(snapshot), 3000) * 8 {
		damaged := bytes.Clone(snapshot)
		damaged[i/8] ^= 1 << (i % 8)
		if _, err := DecodeSnapshot(damaged); err == nil {
			t.Fatalf("flipping bit %d of byte %d went unnoticed", i%8, i/8)
		}
	}
	for n := range len(snapshot) {
		if _, err := DecodeSnapshot(snapshot[:n]); err == nil && n > 0 || n > chunkHeader && !errors.Is(err, ErrCorruptSnapshot) {
			t.Fatalf("truncated to %d of %d bytes: %v", n, len(snapshot), err)
		}
	}
}

func TestSnapshotChunks(t *testing.T) {
	img := bigImage(300, 60)
	var chunks [][]byte
	for chunk := range img.Snapshot() {
		if len(chunk) > 2*chunkBytes {
			t.Fatalf("chunk of %d bytes", len(chunk))
		}
		chunks = append(chunks, bytes.Clone(chunk))
	}
	if len(chunks) < 3 {
		t.Fatalf("%d chunks, want at least 3", len(chunks))
	}
	read := func(order ...int) (*Image, error) {
		var r SnapshotReader
		for _, i := range order {
			if err := r.Add(chunks[i]); err != nil {
				return nil, err
			}
		}
		return r.Image()
	}
	all := make([]int, len(chunks))
	for i := range all {
		all[i] = i
	}
	got, err := read(all...)
	if err != nil || !bytes.Equal(got.EncodeSnapshot(), img.EncodeSnapshot()) {
		t.Fatalf("the chunks lead to another image: %v", err)
	}
	for _, order := range [][]int{all[1:], all[:len(all)-1], {0, 0}, {0, 2}, {1, 0}, append(all, 0), {}} {
		if _, err := read(order...); !errors.Is(err, ErrCorruptSnapshot) {
			t.Errorf("chunks %v: %v", order[:min(len(order), 5)], err)
		}
	}
}

func FuzzDecodeSnapshot(f *testing.F) {
	f.Add(Empty().EncodeSnapshot())
	f.Add(bigImage(2, 3).EncodeSnapshot())
	f.Fuzz(func(t *testing.T, data []byte) {
		// A fuzzer would never find the right checksum, so set it in whatever looks like a chunk.
		if size, err := chunkSize(data); err == nil && size == len(data) {
			c := chunkCRC(data)
			data = bytes.Clone(data)
			data[16], data[17], data[18], data[19] = byte(c>>24), byte(c>>16), byte(c>>8), byte(c)
		}
		if img, err := DecodeSnapshot(data); err == nil {
			img.EncodeSnapshot()
		}
	})
}

func FuzzDecodeEntry(f *testing.F) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		data, _ := EncodeEntry(randomEntry(rng))
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if e, err := DecodeEntry(data); err == nil {
			img, _ := bigImage(2, 2).Apply(10, e)
			dumpImage(img)
		}
	})
}

func BenchmarkApplyOnePartitionOf10000(b *testing.B) {
	img := bigImage(100, 100)
	topic := img.Topic("topic-7")
	e := nextEpoch(topic.ID, 50)
	b.ReportAllocs()
	b.ResetTimer()
	for i := range b.N {
		img, _ = img.Apply(Offset(1000+i), e)
	}
}

func BenchmarkSnapshot10000Partitions(b *testing.B) {
	img := bigImage(100, 100)
	b.ReportAllocs()
	for b.Loop() {
		b.SetBytes(int64(len(img.EncodeSnapshot())))
	}
}

// TestCrashLoopIsOneOutage: a broker that registers and fails before it serves must count as lost
// at some time.
func TestCrashLoopIsOneOutage(t *testing.T) {
	for _, tc := range []struct {
		name      string
		level     compat.Level
		served    bool
		directory byte
		want      int64
	}{
		{"it fails at each start", compat.CrashLoops.Level, false, 0, 1000},
		{"it has served", compat.CrashLoops.Level, true, 0, 2000},
		{"it has another disk", compat.CrashLoops.Level, false, 1, 2000},
		{"older releases must have the same image", compat.CrashLoops.Level - 1, false, 0, 2000},
	} {
		registered := func(b Broker) *pb.Record {
			return &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: BrokerMessage(&b)}}
		}
		raised := &pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(tc.level)}}}
		img, _ := Empty().Apply(1, &pb.Entry{TimeMs: 1000, Records: []*pb.Record{raised, registered(Broker{ID: 1, Fenced: !tc.served})}})
		img, _ = img.Apply(2, &pb.Entry{TimeMs: 2000, Records: []*pb.Record{registered(Broker{ID: 1, Fenced: true, Directory: [16]byte{tc.directory}})}})
		if got := img.Broker(1).Since.UnixMilli(); got != tc.want {
			t.Errorf("%s: down since %d, want %d", tc.name, got, tc.want)
		}
	}
}
