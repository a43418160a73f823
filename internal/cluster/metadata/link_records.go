package metadata

import (
	"cmp"
	"errors"
	"slices"

	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/metadata/tree"
)

// linkRecord applies a record about a link.
func (f *fold) linkRecord(meta EventMeta, r *pb.Record) {
	var name string
	switch k := r.GetKind().(type) {
	case *pb.Record_LinkChanged:
		name = f.img.putLink(k.LinkChanged, f.img.offset)
	case *pb.Record_LinkRemoved:
		name = k.LinkRemoved.GetName()
		for topic := range f.img.LinkedTopics(name) {
			f.img.unlink(topic)
		}
		f.img.links.byName = tree.Without(f.img.links.byName, name)
	case *pb.Record_TopicLinked:
		name = f.img.putLinkedTopic(k.TopicLinked)
	case *pb.Record_PartitionLinked:
		name = f.img.putLinkedPartition(k.PartitionLinked)
	}
	e := LinkChanged{meta, name}
	if n := len(f.events); name != "" && (n == 0 || f.events[n-1] != Event(e)) {
		f.events = append(f.events, e)
	}
}

// putLink stores a link. Like the next two functions, it returns the name of the link that has
// changed, or "".
func (img *Image) putLink(m *pb.Link, offset Offset) string {
	img.links.byName = tree.With(img.links.byName, m.GetName(), &Link{
		Name: m.GetName(), Bootstrap: m.GetBootstrap(), ClusterID: m.GetClusterId(), Topics: m.GetTopics(), Exclude: m.GetExclude(),
		BytesPerSecond: m.GetBytesPerSecond(), Paused: m.GetPaused(), Login: m.GetLogin(),
		TopicConfig: ConfigOf(m.GetTopicConfig()), Options: ConfigOf(m.GetOptions()), Created: TimeOrZero(m.GetCreatedMs()),
		OwnProducerIDs: kafka.ProducerID(m.GetOwnProducerIds()), ProducerIDFloor: kafka.ProducerID(m.GetProducerIdFloor()), Offset: offset,
	})
	return m.GetName()
}

func (img *Image) putLinkedTopic(m *pb.LinkedTopic) string {
	id := kafka.TopicID(m.GetTopicId())
	if img.TopicByID(id) == nil || img.Link(m.GetLink()) == nil {
		return ""
	}
	img.links.topics = tree.With(img.links.topics, id, &LinkedTopic{
		ID: id, Link: m.GetLink(), SourceID: kafka.TopicID(m.GetSourceId()), State: LinkState(m.GetState()),
		Created: TimeOrZero(m.GetCreatedMs()), Since: TimeOrZero(m.GetSinceMs()), Notes: ConfigOf(m.GetNotes()),
	})
	return m.GetLink()
}

func (img *Image) putLinkedPartition(m *pb.LinkedPartition) string {
	id := kafka.TopicPartition{Topic: kafka.TopicID(m.GetTopicId()), Partition: m.GetIndex()}
	topic := img.LinkedTopic(id.Topic)
	if topic == nil || img.Partition(id) == nil {
		return ""
	}
	p := LinkedPartition{
		Start: kafka.Offset(m.GetStart()), Order: LinkOrder(m.GetOrder()), Skipped: m.GetSkipped(),
		Stop:       LinkStop{StopCause(m.GetStopCause()), kafka.Offset(m.GetStopFrom()), kafka.Offset(m.GetStopTo()), m.GetStopText()},
		AcceptedTo: kafka.Offset(m.GetAcceptedTo()), Cutover: kafka.Offset(m.GetCutover()), Since: TimeOrZero(m.GetSinceMs()),
	}
	if p == (LinkedPartition{}) {
		img.links.partitions = tree.Without(img.links.partitions, id)
	} else {
		img.links.partitions = tree.With(img.links.partitions, id, p)
	}
	return topic.Link
}

// unlink removes the state of a topic from its link.
func (img *Image) unlink(topic *Topic) {
	if img.LinkedTopic(topic.ID) == nil {
		return
	}
	img.links.topics = tree.Without(img.links.topics, topic.ID)
	for p := range topic.Partitions.All() {
		img.links.partitions = tree.Without(img.links.partitions, topic.TopicPartition(p.Index))
	}
}

// LinkMessage returns the message of a link, without its offset.
func LinkMessage(l *Link) *pb.Link {
	return &pb.Link{
		Name: l.Name, Bootstrap: l.Bootstrap, ClusterId: l.ClusterID, Topics: l.Topics, Exclude: l.Exclude,
		BytesPerSecond: l.BytesPerSecond, Paused: l.Paused, Login: l.Login,
		TopicConfig: ConfigEntries(l.TopicConfig), Options: ConfigEntries(l.Options), CreatedMs: MillisOrZero(l.Created),
		OwnProducerIds: int64(l.OwnProducerIDs), ProducerIdFloor: int64(l.ProducerIDFloor),
	}
}

// LinkedTopicMessage returns the message of a linked topic.
func LinkedTopicMessage(t *LinkedTopic) *pb.LinkedTopic {
	return &pb.LinkedTopic{
		TopicId: slices.Clone(t.ID[:]), Link: t.Link, SourceId: slices.Clone(t.SourceID[:]), State: string(t.State),
		CreatedMs: MillisOrZero(t.Created), SinceMs: MillisOrZero(t.Since), Notes: ConfigEntries(t.Notes),
	}
}

// LinkedPartitionMessage returns the message of a linked partition.
func LinkedPartitionMessage(id kafka.TopicPartition, p LinkedPartition) *pb.LinkedPartition {
	return &pb.LinkedPartition{
		TopicId: id.Topic[:], Index: id.Partition, Start: int64(p.Start), Order: string(p.Order), Skipped: p.Skipped,
		StopCause: string(p.Stop.Cause), StopFrom: int64(p.Stop.From), StopTo: int64(p.Stop.To), StopText: p.Stop.Text,
		AcceptedTo: int64(p.AcceptedTo), Cutover: int64(p.Cutover), SinceMs: MillisOrZero(p.Since),
	}
}

func checkLinkedTopic(m *pb.LinkedTopic) error {
	return cmp.Or(CheckID("ID of a linked topic", m.GetTopicId()), CheckID("ID of a linked topic's source", m.GetSourceId()))
}

func (w *chunkWriter) addLinks(img *Image) {
	for l := range img.Links() {
		m := LinkMessage(l)
		m.Offset = int64(l.Offset)
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_Link{Link: m}})
	}
	for _, t := range tree.All(img.links.topics) {
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_LinkedTopic{LinkedTopic: LinkedTopicMessage(t)}})
	}
	for id, p := range tree.All(img.links.partitions) {
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_LinkedPartition{LinkedPartition: LinkedPartitionMessage(id, p)}})
	}
}

// linkItem reads a snapshot item about a link. An item that it ignores is detected later, by the
// item count in the snapshot's header.
func (r *SnapshotReader) linkItem(item *pb.SnapshotItem) error {
	switch k := item.GetItem().(type) {
	case *pb.SnapshotItem_Link:
		r.img.putLink(k.Link, Offset(k.Link.GetOffset()))
	case *pb.SnapshotItem_LinkedTopic:
		if err := checkLinkedTopic(k.LinkedTopic); err != nil {
			return err
		}
		r.img.putLinkedTopic(k.LinkedTopic)
	case *pb.SnapshotItem_LinkedPartition:
		if err := CheckID("topic ID of a linked partition", k.LinkedPartition.GetTopicId()); err != nil {
			return err
		}
		r.img.putLinkedPartition(k.LinkedPartition)
	default:
		return errors.New("item of unknown kind")
	}
	return nil
}

// links emits a LinkChanged for every link if anything about any link differs.
func (d *difference) links() {
	a, b := d.before.links, d.after.links
	if tree.Same(a.byName, b.byName) && tree.Same(a.topics, b.topics) && tree.Same(a.partitions, b.partitions) {
		return
	}
	for l := range d.before.Links() {
		if d.after.Link(l.Name) == nil {
			d.emit(LinkChanged{d.meta, l.Name})
		}
	}
	for l := range d.after.Links() {
		d.emit(LinkChanged{d.meta, l.Name})
	}
}
