package metadata

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"chronik/internal/base/compat"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// EncodeEntry encodes the payload of a Raft entry.
func EncodeEntry(e *pb.Entry) ([]byte, error) {
	data, err := proto.Marshal(e)
	if err != nil {
		return nil, fmt.Errorf("encode a metadata entry with %d records: %w", len(e.GetRecords()), err)
	}
	return data, nil
}

// DecodeEntry is the inverse of EncodeEntry, and checks everything that Image.Apply relies on.
// After an error the node must stop, because its image would differ from other nodes' images: the
// entry is damaged, or a newer release has written it.
func DecodeEntry(data []byte) (*pb.Entry, error) {
	e := &pb.Entry{}
	if err := proto.Unmarshal(data, e); err != nil {
		return nil, fmt.Errorf("decode a metadata entry of %d bytes: %w", len(data), err)
	}
	for i, r := range e.GetRecords() {
		if err := check(r); err != nil {
			return nil, fmt.Errorf("metadata entry, record %d: %w", i, err)
		}
	}
	return e, nil
}

// CheckID returns an error unless a field of a message has the 16 bytes of an ID.
func CheckID(what string, id []byte) error {
	if len(id) != 16 {
		return fmt.Errorf("%s has %d bytes, want 16", what, len(id))
	}
	return nil
}

func check(r *pb.Record) error {
	switch k := r.GetKind().(type) {
	case *pb.Record_TopicCreated:
		return errors.Join(CheckID("topic ID of "+k.TopicCreated.GetName(), k.TopicCreated.GetId()), checkTiers(k.TopicCreated.GetPartitions()),
			checkFork(k.TopicCreated))
	case *pb.Record_TopicDeleted:
		return CheckID("topic ID", k.TopicDeleted.GetId())
	case *pb.Record_PartitionChanged:
		return errors.Join(CheckID("topic ID", k.PartitionChanged.GetTopicId()), checkTier(k.PartitionChanged.GetWhole().GetTier()))
	case *pb.Record_LogReported:
		return CheckID("topic ID", k.LogReported.GetTopicId())
	case *pb.Record_RecordsDeleted:
		return CheckID("topic ID", k.RecordsDeleted.GetTopicId())
	case *pb.Record_TierChanged:
		return errors.Join(CheckID("topic ID", k.TierChanged.GetTopicId()), checkTier(k.TierChanged.GetTier()))
	case *pb.Record_TierForgotten:
		return CheckID("topic ID", k.TierForgotten.GetTopicId())
	case *pb.Record_TierDropped:
		_, err := DroppedOf(k.TierDropped)
		if added := k.TierDropped.GetAdded(); err == nil && added != nil {
			_, err = CutOffOf(added)
		}
		return err
	case *pb.Record_BrokerRegistered:
		return checkBroker(k.BrokerRegistered)
	case *pb.Record_ClusterFormed:
		return CheckFormation(k.ClusterFormed)
	case *pb.Record_LevelRaised:
		return checkLevel(k.LevelRaised.GetLevel())
	case *pb.Record_VotersChanged:
		return checkVoters(k.VotersChanged.GetVoters())
	case *pb.Record_AclsChanged:
		return checkACLs(k.AclsChanged)
	case *pb.Record_ScramCredentialChanged:
		return checkScram(k.ScramCredentialChanged.GetCredential())
	case *pb.Record_QuotaChanged:
		return checkQuota(k.QuotaChanged)
	case *pb.Record_BucketClaimed:
		return CheckID("ID of a claim", k.BucketClaimed.GetId())
	case *pb.Record_SecretCreated:
		return checkSecret(k.SecretCreated.GetSecret())
	case *pb.Record_TopicLinked:
		return checkLinkedTopic(k.TopicLinked)
	case *pb.Record_PartitionLinked:
		return CheckID("topic ID", k.PartitionLinked.GetTopicId())
	case *pb.Record_TokenChanged:
		return checkToken(k.TokenChanged)
	case *pb.Record_ErasuresChanged:
		return CheckErasures(k.ErasuresChanged)
	case *pb.Record_LinkChanged, *pb.Record_LinkRemoved, *pb.Record_TokenRemoved,
		*pb.Record_ConfigChanged, *pb.Record_BrokerFencing, *pb.Record_BrokerRemoved,
		*pb.Record_ProducerIdsAllocated, *pb.Record_LeaderEpochsRaised, *pb.Record_BrokerAbsent:
		return nil
	default:
		return fmt.Errorf("unknown kind of metadata record; start the release that wrote it, or a newer one")
	}
}

// checkLevel refuses metadata of levels that this release does not know.
func checkLevel(l int32) error {
	if l < 0 || compat.Level(l) > compat.Newest {
		return fmt.Errorf("the cluster is at level %d, this release runs at levels %d to %d; start a newer one", l, compat.Oldest, compat.Newest)
	}
	return nil
}

// SecretBytes is the length of the cluster's secret.
const SecretBytes = 32

func checkSecret(secret []byte) error {
	if len(secret) != SecretBytes {
		return fmt.Errorf("the cluster's secret has %d bytes, want %d", len(secret), SecretBytes)
	}
	return nil
}

func checkBroker(m *pb.BrokerRegistered) error {
	if len(m.GetIncarnation()) != 16 || len(m.GetDirectory()) != 16 {
		return fmt.Errorf("broker %d: incarnation has %d bytes and directory ID %d, want 16",
			m.GetId(), len(m.GetIncarnation()), len(m.GetDirectory()))
	}
	return nil
}

func checkVoters(voters []*pb.Voter) error {
	for i, v := range voters {
		switch {
		case len(v.GetDirectory()) != 16:
			return fmt.Errorf("voter %d: directory ID has %d bytes, want 16", v.GetId(), len(v.GetDirectory()))
		case v.GetId() < 0, i > 0 && v.GetId() <= voters[i-1].GetId():
			return fmt.Errorf("voter %d: IDs must not be negative, and must ascend", v.GetId())
		}
	}
	return nil
}
