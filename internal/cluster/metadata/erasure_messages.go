package metadata

import (
	"cmp"
	"errors"
	"slices"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// ErasureMessage converts a receipt.
func ErasureMessage(e *Erasure) *pb.Erasure {
	return &pb.Erasure{
		Id: int64(e.ID), Request: slices.Clone(e.Request[:]), By: e.By, Offset: int64(e.Offset),
		TimeMs: MillisOrZero(e.Time), CompletedMs: MillisOrZero(e.Completed),
		Notes: e.Notes, State: ConfigEntries(e.State),
		Topics: lists.Map(e.Topics, func(t ErasedTopic) *pb.Erasure_Topic {
			return &pb.Erasure_Topic{Id: t.ID[:], Name: t.Name, Records: t.Records}
		}),
		Places: lists.Map(e.Places, func(p ErasurePlace) *pb.Erasure_Place {
			return &pb.Erasure_Place{Name: p.Name, DoneMs: MillisOrZero(p.Done), Waiting: p.Waiting}
		}),
		Partitions: lists.Map(e.Partitions, ErasedPartitionMessage),
		Searched:   lists.Map(e.Searched, func(id kafka.TopicID) []byte { return id[:] }),
	}
}

func erasureOf(m *pb.Erasure) *Erasure {
	return &Erasure{
		ID: ErasureID(m.GetId()), Request: [16]byte(m.GetRequest()), By: m.GetBy(), Offset: Offset(m.GetOffset()),
		Time: TimeOrZero(m.GetTimeMs()), Completed: TimeOrZero(m.GetCompletedMs()),
		Notes: m.GetNotes(), State: ConfigOf(m.GetState()),
		Topics: lists.Map(m.GetTopics(), func(t *pb.Erasure_Topic) ErasedTopic {
			return ErasedTopic{ID: kafka.TopicID(t.GetId()), Name: t.GetName(), Records: t.GetRecords()}
		}),
		Places: lists.Map(m.GetPlaces(), func(p *pb.Erasure_Place) ErasurePlace {
			return ErasurePlace{Name: p.GetName(), Done: TimeOrZero(p.GetDoneMs()), Waiting: p.GetWaiting()}
		}),
		Partitions: lists.Map(m.GetPartitions(), erasedPartitionOf),
		Searched:   lists.Map(m.GetSearched(), func(id []byte) kafka.TopicID { return kafka.TopicID(id) }),
	}
}

// ErasedPartitionMessage converts the erased offsets of a partition.
func ErasedPartitionMessage(p ErasedPartition) *pb.ErasedPartition {
	return &pb.ErasedPartition{TopicId: p.Partition.Topic[:], Index: p.Partition.Partition, Offsets: p.Offsets}
}

func erasedPartitionOf(m *pb.ErasedPartition) ErasedPartition {
	return ErasedPartition{kafka.TopicPartition{Topic: kafka.TopicID(m.GetTopicId()), Partition: m.GetIndex()}, m.GetOffsets()}
}

// CheckErasures checks all that Image.Apply relies on in a record about erasures.
func CheckErasures(m *pb.ErasuresChanged) (err error) {
	if m.GetStarted() != nil {
		err = checkErasure(m.GetStarted())
	}
	for _, e := range m.GetCopied() {
		err = cmp.Or(err, checkErasure(e))
	}
	for _, p := range m.GetListed() {
		err = cmp.Or(err, checkErasedPartition(p))
	}
	for _, t := range m.GetTrimmed() {
		err = cmp.Or(err, CheckID("topic ID", t.GetTopicId()))
	}
	return err
}

func checkErasure(m *pb.Erasure) error {
	err := CheckID("request ID of an erasure", m.GetRequest())
	for _, t := range m.GetTopics() {
		err = cmp.Or(err, CheckID("topic ID", t.GetId()))
	}
	for _, id := range m.GetSearched() {
		err = cmp.Or(err, CheckID("topic ID", id))
	}
	for _, p := range m.GetPartitions() {
		err = cmp.Or(err, checkErasedPartition(p))
	}
	inOrder := func(a, b *pb.ErasedPartition) int {
		return erasedPartitionOf(a).Partition.Compare(erasedPartitionOf(b).Partition)
	}
	if err == nil && !slices.IsSortedFunc(m.GetPartitions(), inOrder) {
		return errors.New("the partitions of an erasure are not sorted")
	}
	return err
}

func checkErasedPartition(m *pb.ErasedPartition) error {
	_, err := erased.Packed(m.GetOffsets()).Unpack()
	return cmp.Or(err, CheckID("topic ID", m.GetTopicId()))
}

// itemRanges limits the ranges in one item of a snapshot, whose chunks have a limit.
const itemRanges = 1 << 16

func (w *chunkWriter) addErasures(img *Image) {
	for id, l := range img.ErasedPartitions() {
		for ranges := range slices.Chunk(slices.Collect(l.All()), itemRanges) {
			m := ErasedPartitionMessage(ErasedPartition{id, erased.ListOf(ranges...).Pack()})
			w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_Erased{Erased: m}})
		}
	}
	for e := range img.Erasures() {
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_Erasure{Erasure: ErasureMessage(e)}})
	}
}

func (r *SnapshotReader) erased(m *pb.ErasedPartition) error {
	err := checkErasedPartition(m)
	if err == nil {
		p := erasedPartitionOf(m)
		r.img.erasures.add(p.Partition, p.Offsets.List())
	}
	return err
}

func (r *SnapshotReader) erasure(m *pb.Erasure) error {
	err := checkErasure(m)
	if err == nil {
		r.img.erasures.put(erasureOf(m))
	}
	return err
}
