package metadata

import (
	"encoding/binary"
	"fmt"
	"iter"

	"google.golang.org/protobuf/proto"

	"chronik/internal/base/compat"
	"chronik/internal/base/crc32c"
	"chronik/internal/base/lists"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/metadata/tree"
)

// A snapshot is a sequence of chunks (internal/cluster/controller/format-metadata-wal.md). Each
// chunk begins with a header,
//
//	magic "CHMS" | version uint8 | flags uint8 | reserved uint16 | number uint32 | length uint32 | crc32c uint32
//
// in big endian, followed by a SnapshotChunk of that length. The CRC covers everything but itself.
const (
	snapshotMagic = "CHMS"
	// snapshotVersion is written at level 0, snapshotVersionLeveled from level 1 on. The leveled
	// version has fields that a release of level 0 would skip.
	snapshotVersion        = 1
	snapshotVersionLeveled = 2

	snapshotLast  = 1 // the flag that marks the last chunk
	chunkHeader   = 20
	chunkBytes    = 128 << 10 // a chunk ends once its items have this many bytes
	chunkBytesMax = 64 << 20
)

// Snapshot yields the image in chunks of about 128 KiB. Equal images have equal bytes. Each chunk
// is valid until the next one.
func (img *Image) Snapshot() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		w := chunkWriter{yield: yield, version: versionAt(img.level)}
		w.addImage(img)
		w.addErasures(img)
		w.flush(snapshotLast)
	}
}

// EncodeSnapshot returns all chunks of Snapshot.
func (img *Image) EncodeSnapshot() []byte {
	var all []byte
	for chunk := range img.Snapshot() {
		all = append(all, chunk...)
	}
	return all
}

func versionAt(l compat.Level) byte {
	if !l.Has(compat.RecordedReleases) {
		return snapshotVersion
	}
	return snapshotVersionLeveled
}

type chunkWriter struct {
	yield   func([]byte) bool
	stopped bool // yield has returned false
	version byte
	chunk   pb.SnapshotChunk
	bytes   int
	number  uint32
	buf     []byte
}

func (w *chunkWriter) add(item *pb.SnapshotItem) {
	w.chunk.Items = append(w.chunk.Items, item)
	w.bytes += proto.Size(item)
	if w.bytes >= chunkBytes {
		w.flush(0)
	}
}

func (w *chunkWriter) flush(flags byte) {
	head := append(w.buf[:0], snapshotMagic...)
	head = append(head, w.version, flags, 0, 0)
	head = binary.BigEndian.AppendUint32(head, w.number)
	head = append(head, 0, 0, 0, 0, 0, 0, 0, 0)
	buf, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(head, &w.chunk)
	if err != nil { // fails only for strings that are not UTF-8, which package decide refuses
		panic(fmt.Sprintf("metadata: encode a snapshot: %v", err))
	}
	binary.BigEndian.PutUint32(buf[12:], uint32(len(buf)-chunkHeader))
	binary.BigEndian.PutUint32(buf[16:], chunkCRC(buf))
	w.buf, w.bytes = buf, 0
	w.chunk.Items = w.chunk.Items[:0]
	w.number++
	w.stopped = w.stopped || !w.yield(buf)
}

func chunkCRC(chunk []byte) uint32 {
	return crc32c.Update(crc32c.Sum(chunk[:16]), chunk[chunkHeader:])
}

// addImage adds the items of an image in the order of the format.
func (w *chunkWriter) addImage(img *Image) {
	header := &pb.SnapshotHeader{
		Offset:         int64(img.offset),
		ClusterId:      img.clusterID,
		NextProducerId: int64(img.nextProducerID),
		ConfigsEmptied: int64(img.configsEmptied),
		Topics:         int64(tree.Len(img.topics)),
		Brokers:        int64(tree.Len(img.brokers)),
		Configs:        int64(tree.Len(img.configs)),
		Level:          int32(img.level),
		FormationLevel: int32(img.formationLevel),

		Acls:             int64(img.acls.Len()),
		ScramCredentials: int64(tree.Len(img.credentials)),
		Quotas:           int64(img.quotas.Len()),
		DroppedTiers:     int64(tree.Len(img.dropped)),
		Secret:           img.secret,
		FormedWithUsers:  img.formedWithUsers,
		LinkItems:        img.links.len(),
		Tokens:           int64(tree.Len(img.tokens.byID)),
		EndedEpochs:      img.endedEpochMessages(),
		ErasureItems:     img.erasures.len(),
	}
	header.Voters, header.Formation = VoterMessages(img.voters), VoterMessages(img.formation)
	header.Claims = lists.Map(img.claims, ClaimMessage)
	for _, id := range img.deleted {
		header.DeletedTopics = append(header.DeletedTopics, id[:])
	}
	w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_Header{Header: header}})
	for b := range img.Brokers() {
		broker := &pb.SnapshotBroker{Registration: BrokerMessage(b), Epoch: int64(b.Epoch), SinceMs: b.Since.UnixMilli(),
			StateOffset: int64(b.StateOffset), Reason: b.Reason, InControlledShutdown: b.InControlledShutdown, Slow: b.Demoted,
			Fault: int32(b.Fault), AbsentAt: int64(b.AbsentAt), Joined: int64(b.joined)}
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_Broker{Broker: broker}})
	}
	for r, c := range tree.All(img.configs) {
		config := &pb.SnapshotConfig{
			ResourceType: int32(r.Type),
			ResourceName: r.Name,
			Config:       ConfigEntries(c.values),
			ConfigOffset: int64(c.offset),
		}
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_Config{Config: config}})
	}
	for r := range img.acls.Rules() {
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_Acl{Acl: ACLMessage(r)}})
	}
	for u, c := range tree.All(img.credentials) {
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_ScramCredential{ScramCredential: ScramMessage(u, c)}})
	}
	for e, values := range img.quotas.All() {
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_Quota{Quota: quotaItem(e, values)}})
	}
	for d := range img.DroppedTiers() {
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_DroppedTier{DroppedTier: DroppedMessage(d)}})
	}
	for topic := range img.Topics() {
		if w.stopped {
			return
		}
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_Topic{Topic: topicMessage(topic)}})
		for p := range topic.Partitions.All() {
			w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_Partition{Partition: withHistory(p)}})
		}
	}
	w.addLinks(img)
	for _, t := range img.Tokens() {
		w.add(&pb.SnapshotItem{Item: &pb.SnapshotItem_Token{Token: TokenMessage(t)}})
	}
}
