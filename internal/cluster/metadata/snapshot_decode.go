package metadata

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/metadata/tree"
)

// ErrCorruptSnapshot is wrapped by all errors about damaged snapshots.
var ErrCorruptSnapshot = errors.New("the metadata snapshot is damaged")

// SnapshotReader builds an image from the chunks of a snapshot.
type SnapshotReader struct {
	img    *Image
	header *pb.SnapshotHeader
	next   uint32 // number of the next chunk
	last   bool
	// topic is the topic whose partitions are being read; want is the number of partitions still
	// missing.
	topic      *Topic
	partitions []*Partition
	want       int
	rules      []acl.Rule
	common     common
}

// DecodeSnapshot is the inverse of EncodeSnapshot.
func DecodeSnapshot(data []byte) (*Image, error) {
	var r SnapshotReader
	for len(data) > 0 {
		size, err := chunkSize(data)
		if err != nil {
			return nil, err
		}
		if err := r.Add(data[:size]); err != nil {
			return nil, err
		}
		data = data[size:]
	}
	return r.Image()
}

// chunkSize returns the length of the first chunk in data.
func chunkSize(data []byte) (int, error) {
	if len(data) < chunkHeader {
		return 0, fmt.Errorf("%w: %d bytes are too few for a chunk", ErrCorruptSnapshot, len(data))
	}
	if string(data[:4]) != snapshotMagic {
		return 0, fmt.Errorf("%w: chunk does not start with %q", ErrCorruptSnapshot, snapshotMagic)
	}
	if v := data[4]; v != snapshotVersion && v != snapshotVersionLeveled {
		return 0, fmt.Errorf("the metadata snapshot has format version %d, this release reads versions %d and %d", v, snapshotVersion, snapshotVersionLeveled)
	}
	length := binary.BigEndian.Uint32(data[12:])
	if length > chunkBytesMax || int(length) > len(data)-chunkHeader {
		return 0, fmt.Errorf("%w: chunk of %d bytes has only %d", ErrCorruptSnapshot, length, len(data)-chunkHeader)
	}
	return chunkHeader + int(length), nil
}

// Add reads the next chunk. The caller may reuse it.
func (r *SnapshotReader) Add(chunk []byte) error {
	size, err := chunkSize(chunk)
	if err != nil {
		return err
	}
	number := binary.BigEndian.Uint32(chunk[8:])
	switch {
	case size != len(chunk):
		return fmt.Errorf("%w: chunk %d has %d extra bytes", ErrCorruptSnapshot, number, len(chunk)-size)
	case binary.BigEndian.Uint32(chunk[16:]) != chunkCRC(chunk):
		return fmt.Errorf("%w: checksum mismatch in chunk %d", ErrCorruptSnapshot, number)
	case r.last || number != r.next:
		return fmt.Errorf("%w: chunk %d instead of chunk %d", ErrCorruptSnapshot, number, r.next)
	}
	var c pb.SnapshotChunk
	if err := proto.Unmarshal(chunk[chunkHeader:], &c); err != nil {
		return fmt.Errorf("%w: chunk %d: %w", ErrCorruptSnapshot, number, err)
	}
	for _, item := range c.GetItems() {
		if err := checkLevel(item.GetHeader().GetLevel()); err != nil { // an unknown level is not damage, so do not report it as such
			return err
		}
		if err := r.item(item); err != nil {
			return fmt.Errorf("%w: chunk %d: %w", ErrCorruptSnapshot, number, err)
		}
	}
	r.next++
	r.last = chunk[5]&snapshotLast != 0
	return nil
}

// Image returns the image after the last chunk.
func (r *SnapshotReader) Image() (*Image, error) {
	h := r.header
	switch {
	case !r.last || h == nil:
		return nil, fmt.Errorf("%w: it ends after %d chunks without the last one", ErrCorruptSnapshot, r.next)
	case r.topic != nil:
		return nil, fmt.Errorf("%w: topic %q lacks %d partitions", ErrCorruptSnapshot, r.topic.Name, r.want)
	}
	r.img.acls = r.img.acls.With(r.rules, nil)
	r.img.findSuperUsers()
	r.img.findMembers()
	r.img.findMinInsync()
	switch {
	case int64(tree.Len(r.img.topics)) != h.GetTopics(), int64(tree.Len(r.img.names)) != h.GetTopics(),
		int64(tree.Len(r.img.brokers)) != h.GetBrokers(), int64(tree.Len(r.img.configs)) != h.GetConfigs():
		return nil, fmt.Errorf("%w: it has %d topics, %d brokers and %d configurations instead of %d, %d and %d",
			ErrCorruptSnapshot, tree.Len(r.img.topics), tree.Len(r.img.brokers), tree.Len(r.img.configs),
			h.GetTopics(), h.GetBrokers(), h.GetConfigs())
	case int64(r.img.acls.Len()) != h.GetAcls(), int64(tree.Len(r.img.credentials)) != h.GetScramCredentials(), int64(r.img.quotas.Len()) != h.GetQuotas():
		return nil, fmt.Errorf("%w: it has %d ACLs, %d credentials and quotas of %d entities instead of %d, %d and %d",
			ErrCorruptSnapshot, r.img.acls.Len(), tree.Len(r.img.credentials), r.img.quotas.Len(), h.GetAcls(), h.GetScramCredentials(), h.GetQuotas())
	case int64(tree.Len(r.img.dropped)) != h.GetDroppedTiers():
		return nil, fmt.Errorf("%w: it has %d dropped tiers instead of %d", ErrCorruptSnapshot, tree.Len(r.img.dropped), h.GetDroppedTiers())
	case int64(tree.Len(r.img.tokens.byID)) != h.GetTokens():
		return nil, fmt.Errorf("%w: it has %d delegation tokens instead of %d", ErrCorruptSnapshot, tree.Len(r.img.tokens.byID), h.GetTokens())
	case r.img.erasures.len() != h.GetErasureItems():
		return nil, fmt.Errorf("%w: it has %d items of erasures instead of %d",
			ErrCorruptSnapshot, r.img.erasures.len(), h.GetErasureItems())
	case r.img.links.len() != h.GetLinkItems():
		return nil, fmt.Errorf("%w: it has %d items of links instead of %d", ErrCorruptSnapshot, r.img.links.len(), h.GetLinkItems())
	}
	return r.img, nil
}

func (r *SnapshotReader) item(item *pb.SnapshotItem) error {
	if m := item.GetHeader(); m != nil {
		return r.start(m)
	}
	if r.header == nil {
		return errors.New("an item comes before the snapshot's header")
	}
	switch k := item.GetItem().(type) {
	case *pb.SnapshotItem_Broker:
		if err := checkBroker(k.Broker.GetRegistration()); err != nil {
			return err
		}
		b := brokerOf(k.Broker.GetRegistration(), kafka.BrokerEpoch(k.Broker.GetEpoch()), timeOf(k.Broker.GetSinceMs()))
		b.StateOffset, b.Reason = Offset(k.Broker.GetStateOffset()), k.Broker.GetReason()
		b.InControlledShutdown, b.Demoted = k.Broker.GetInControlledShutdown(), k.Broker.GetSlow()
		b.Fault = Fault(k.Broker.GetFault())
		b.AbsentAt = Offset(k.Broker.GetAbsentAt())
		b.joined = Offset(k.Broker.GetJoined())
		r.img.brokers = tree.With(r.img.brokers, b.ID, b)
		return nil
	case *pb.SnapshotItem_Config:
		res := Resource{Type: ResourceType(k.Config.GetResourceType()), Name: k.Config.GetResourceName()}
		r.img.configs = tree.With(r.img.configs, res,
			&resourceConfig{values: ConfigOf(k.Config.GetConfig()), offset: Offset(k.Config.GetConfigOffset())})
		return nil
	case *pb.SnapshotItem_Topic:
		return r.startTopic(k.Topic)
	case *pb.SnapshotItem_Partition:
		return r.partition(k.Partition)
	case *pb.SnapshotItem_Acl:
		rules, err := ACLsOf([]*pb.AclRule{k.Acl})
		r.rules = append(r.rules, rules...)
		return err
	case *pb.SnapshotItem_ScramCredential:
		if err := checkScram(k.ScramCredential); err != nil {
			return err
		}
		r.img.setCredential(ScramOf(k.ScramCredential))
		return nil
	case *pb.SnapshotItem_Token:
		if err := checkToken(k.Token); err != nil {
			return err
		}
		r.img.tokens.set(tokenOf(k.Token))
		return nil
	case *pb.SnapshotItem_DroppedTier:
		return r.droppedTier(k.DroppedTier)
	case *pb.SnapshotItem_Erased:
		return r.erased(k.Erased)
	case *pb.SnapshotItem_Erasure:
		return r.erasure(k.Erasure)
	case *pb.SnapshotItem_Quota:
		if err := checkQuota(k.Quota); err != nil {
			return err
		}
		(&fold{img: r.img}).quotaChanged(k.Quota)
		return nil
	}
	return r.linkItem(item)
}

func (r *SnapshotReader) start(m *pb.SnapshotHeader) error {
	if r.header != nil {
		return errors.New("second header")
	}
	r.header, r.img = m, Empty()
	r.img.level, r.img.formationLevel = compat.Level(m.GetLevel()), compat.Level(m.GetFormationLevel())
	r.img.offset = Offset(m.GetOffset())
	r.img.clusterID = m.GetClusterId()
	r.img.formedWithUsers = m.GetFormedWithUsers()
	r.img.nextProducerID = kafka.ProducerID(m.GetNextProducerId())
	r.img.configsEmptied = Offset(m.GetConfigsEmptied())
	for _, c := range m.GetClaims() {
		claim, err := ClaimOf(c)
		if err != nil {
			return err
		}
		r.img.claims = append(r.img.claims, claim)
	}
	if m.Secret != nil {
		if err := checkSecret(m.GetSecret()); err != nil {
			return err
		}
		r.img.secret = slices.Clone(m.GetSecret())
	}
	if err := cmp.Or(checkVoters(m.GetVoters()), checkVoters(m.GetFormation())); err != nil {
		return err
	}
	r.img.voters, r.img.formation = votersOf(m.GetVoters()), votersOf(m.GetFormation())
	for _, id := range m.GetDeletedTopics() {
		if len(id) != 16 {
			return fmt.Errorf("ID of a deleted topic has %d bytes, want 16", len(id))
		}
		r.img.deleted = append(r.img.deleted, kafka.TopicID(id))
	}
	return r.endedEpochs(m.GetEndedEpochs())
}

func (r *SnapshotReader) startTopic(m *pb.SnapshotTopic) error {
	if r.topic != nil {
		return fmt.Errorf("topic %q lacks %d partitions", r.topic.Name, r.want)
	}
	if len(m.GetId()) != 16 || m.GetPartitions() < 0 {
		return fmt.Errorf("topic %q has an ID of %d bytes and %d partitions", m.GetName(), len(m.GetId()), m.GetPartitions())
	}
	if err := checkFork(m); err != nil {
		return fmt.Errorf("topic %q: %w", m.GetName(), err)
	}
	r.topic = topicOf(m)
	r.want = int(m.GetPartitions())
	r.partitions = nil
	r.finishTopic()
	return nil
}

func (r *SnapshotReader) partition(m *pb.Partition) error {
	if r.topic == nil {
		return errors.New("partition without a topic")
	}
	if err := checkTier(m.GetTier()); err != nil {
		return fmt.Errorf("topic %q: %w", r.topic.Name, err)
	}
	r.partitions = append(r.partitions, r.common.partition(int32(len(r.partitions)), m))
	r.want--
	r.finishTopic()
	return nil
}

func (r *SnapshotReader) finishTopic() {
	if r.want == 0 {
		r.topic.Partitions = PartitionsOf(r.partitions...)
		r.img.addTopic(r.topic)
		r.topic = nil
	}
}
