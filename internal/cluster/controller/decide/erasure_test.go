package decide

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

func erasing(request byte, id kafka.TopicPartition, ranges ...erased.Range) metadata.ChangeErasures {
	part := metadata.ErasedPartition{Partition: id, Offsets: erased.ListOf(ranges...).Pack()}
	return metadata.ChangeErasures{Erase: &metadata.Erase{
		Request: [16]byte{request}, By: "User:dpo", Partitions: []metadata.ErasedPartition{part}, Searched: []kafka.TopicID{id.Topic},
	}}
}

// checked returns the result of a check under the current layout.
func (o *outage) checked(id metadata.ErasureID, waiting ...string) metadata.ChangeErasures {
	c := &metadata.ErasureProgress{ID: id, Layout: o.s.Image.ErasureLayout(o.s.Image.Erasure(id)), Waiting: map[string]string{}}
	for i, text := range waiting {
		c.Waiting[metadata.ErasurePlaces[i]] = text
	}
	return metadata.ChangeErasures{Progress: c}
}

// doAtTime is do with a time, which a receipt needs.
func (o *outage) doAtTime(command any) {
	o.Helper()
	d, err := o.s.Decide(command)
	if err != nil {
		o.Fatal(err)
	}
	img, _ := o.s.Image.Apply(o.s.Image.Offset()+1, &pb.Entry{TimeMs: 1 << 40, Records: d.Records})
	if o.s.Image, err = metadata.DecodeSnapshot(img.EncodeSnapshot()); err != nil {
		o.Fatal(err)
	}
}

// forkAt forks the partition, whose first 100 offsets are in the bucket.
func (o *outage) forkAt(n int, end kafka.Offset) kafka.TopicPartition {
	o.s.Limits.Partitions++
	if o.partition().Tier == nil {
		tier := metadata.Tier{End: 100, Manifest: [16]byte{1}, Objects: 1, Bytes: 1}
		o.do(metadata.ChangeTier{Partition: o.id, LeaderEpoch: o.partition().LeaderEpoch, Tier: tier})
	}
	tier := *o.partition().Tier
	tier.End = end
	o.do(CreateTopics{Topics: []metadata.CreateTopic{{
		Name: fmt.Sprint("fork", n), ID: topicID(n), Partitions: 1, ReplicationFactor: 1, ForkOf: o.id.Topic, Tiers: []metadata.Tier{tier},
	}}})
	if o.s.Image.TopicByID(topicID(n)) == nil {
		o.Fatal("no fork was created")
	}
	return kafka.TopicPartition{Topic: topicID(n)}
}

func newTieredOutage(t *testing.T) *outage {
	return newOutageWith(t, compat.Newest, map[string]string{metadata.RemoteStorageKey: "true"})
}

func TestErasureIsRefusedBeforeAnythingChanges(t *testing.T) {
	o := newOutageOf(t, compat.Newest, 3, 2)
	o.s.Limits.Partitions++
	o.do(CreateTopics{Topics: []metadata.CreateTopic{{Name: kafka.OffsetsTopic, ID: topicID(2), Partitions: 1, ReplicationFactor: 1, Internal: true}}})
	one := erased.Range{From: 1, End: 2}
	empty := erasing(1, o.id)
	empty.Erase.Searched = nil
	for want, c := range map[error]metadata.ChangeErasures{
		kafka.ErrPolicyViolation:         erasing(1, o.id, one, erased.Range{From: 5, End: 5 + metadata.ErasedRecordsMax}),
		kafka.ErrInvalidRequest:          empty,
		kafka.ErrInvalidTopic:            erasing(1, kafka.TopicPartition{Topic: topicID(2)}, one),
		kafka.ErrUnknownTopicID:          erasing(1, kafka.TopicPartition{Topic: topicID(3)}, one),
		kafka.ErrUnknownTopicOrPartition: erasing(1, kafka.TopicPartition{Topic: o.id.Topic, Partition: 1}, one),
	} {
		if _, err := o.s.Decide(c); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	if _, err := newOutageOf(t, 18, 3, 2).s.Decide(erasing(1, o.id, one)); !errors.Is(err, kafka.ErrUnsupportedVersion) {
		t.Errorf("at level 18: %v", err)
	}
	o.doAtTime(erasing(1, o.id, erased.Range{End: metadata.ErasedRecordsMax}))
}

func TestReceiptNeedsAllPlacesUnderOneLayout(t *testing.T) {
	o := newOutageOf(t, compat.Newest, 3, 2)
	request := erasing(7, o.id, erased.Range{From: 3, End: 5})
	o.doAtTime(request)
	o.doAtTime(request) // a retry
	if e := o.s.Image.ErasureOf([16]byte{7}); e.ID != 1 || e.Records() != 2 || e.Topics[0].Name != "t" || o.s.Image.Erasure(2) != nil {
		t.Fatalf("%+v", e)
	}
	for _, waiting := range [][]string{{"", ""}, {"", "", "a table"}, {"node 3 is down", "", ""}} {
		o.doAtTime(o.checked(1, waiting...))
		if e := o.s.Image.Erasure(1); e.Complete() || e.Places[0].Done.IsZero() != (waiting[0] != "") {
			t.Fatalf("with %q: %+v", waiting, e)
		}
	}
	for name, change := range map[string]func(){
		"an election": func() { o.fence(o.partition().Leader) },
		"a restart":   func() { o.restart(5) },
	} {
		stale := o.checked(1, "", "", "")
		change()
		if _, err := o.s.Decide(stale); !errors.Is(err, kafka.ErrInvalidUpdateVersion) {
			t.Errorf("after %s: %v", name, err)
		}
	}
	o.doAtTime(o.checked(1, "", "", ""))
	if e := o.s.Image.Erasure(1); !e.Complete() || e.Partitions != nil || !o.s.Image.Erased(o.id).Has(0, 4) {
		t.Errorf("%+v", e)
	}
}

// The partition brings objects that no check has seen.
func TestReceiptWaitsForAPartitionThatIsCutOff(t *testing.T) {
	o := newTieredOutage(t)
	c := metadata.CutOff{Partition: o.id, LeaderEpoch: o.partition().LeaderEpoch}
	o.doAtTime(metadata.KeepTopic{ID: topicID(2), CutOff: &c})
	o.doAtTime(erasing(1, o.id, erased.Range{From: 1, End: 2}))
	o.doAtTime(o.checked(1, "", "", "a table"))
	c.Tier = &metadata.Tier{End: 5, Manifest: [16]byte{1}, Objects: 1, Bytes: 1}
	o.doAtTime(metadata.KeepTopic{ID: topicID(2), CutOff: &c})
	if e := o.s.Image.Erasure(1); !e.Places[1].Done.IsZero() {
		t.Errorf("%+v", e)
	}
}

func TestForksInheritErasedOffsetsUpToTheirOwnRecords(t *testing.T) {
	o := newTieredOutage(t)
	before := o.forkAt(2, 50)
	o.doAtTime(erasing(1, o.id, erased.Range{From: 10, End: 11}, erased.Range{From: 60, End: 61}))
	stale := o.checked(1, "", "", "")
	during := o.forkAt(3, 70)
	if _, err := o.s.Decide(stale); err == nil {
		t.Error("the receipt did not wait for a new fork")
	}
	if e := o.s.Image.Erasure(1); !e.Affects(before) || e.Offsets(during).Count() != 2 || e.Records() != 5 {
		t.Errorf("%+v", e)
	}
	o.doAtTime(o.checked(1, "", "", ""))
	after := o.forkAt(4, 60)
	o.doAtTime(erasing(2, after, erased.Range{From: 20, End: 21}))
	for id, want := range map[kafka.TopicPartition][]kafka.Offset{o.id: {10, 60}, before: {10}, during: {10, 60}, after: {10, 20}} {
		var got []kafka.Offset
		for r := range o.s.Image.Erased(id).All() {
			got = append(got, r.From)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s has %v, want %v", id, got, want)
		}
	}
}

func TestWhenErasedOffsetsEnd(t *testing.T) {
	o := newOutageOf(t, compat.Newest, 3, 2)
	trim := func(epoch kafka.LeaderEpoch) int64 {
		o.do(metadata.ChangeErasures{Trim: []metadata.TrimErased{{Partition: o.id, LeaderEpoch: epoch, Below: 5}}})
		return o.s.Image.Erased(o.id).Count()
	}
	epoch := o.partition().LeaderEpoch
	o.doAtTime(erasing(1, o.id, erased.Range{From: 3, End: 7}))
	if n := trim(epoch); n != 4 {
		t.Errorf("a pending erasure keeps %d offsets", n)
	}
	o.doAtTime(o.checked(1, "", "", ""))
	if stale, current := trim(epoch-1), trim(epoch); stale != 4 || current != 2 {
		t.Errorf("a former leader leaves %d offsets, the leader %d", stale, current)
	}
	o.doAtTime(erasing(2, o.id, erased.Range{From: 9, End: 10}))
	if o.do(DeleteTopic{ID: o.id.Topic}); !o.s.Image.HasErased() {
		t.Error("the list has ended while an erasure is pending")
	}
	if o.doAtTime(o.checked(2, "", "", "")); o.s.Image.HasErased() {
		t.Error("the list has outlived its topic")
	}
}
