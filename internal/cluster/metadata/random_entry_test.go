package metadata

import (
	"bytes"
	"fmt"
	"math/rand/v2"

	pb "chronik/internal/cluster/metadata/metadatapb"
)

func randomEntry(rng *rand.Rand) *pb.Entry {
	e := &pb.Entry{Term: 1, TimeMs: rng.Int64N(1 << 40)}
	for range 1 + rng.IntN(4) {
		e.Records = append(e.Records, randomRecord(rng))
	}
	return e
}

func randomRecord(rng *rand.Rand) *pb.Record {
	id := make([]byte, 16)
	id[0] = byte(rng.IntN(12))
	name := fmt.Sprintf("t%c%d", "._-"[rng.IntN(3)], rng.IntN(8))
	list := func() []int32 {
		var l []int32
		for b := range int32(4) {
			if rng.IntN(2) == 0 {
				l = append(l, b)
			}
		}
		return l
	}
	whole := func() *pb.Partition {
		return &pb.Partition{Replicas: list(), Isr: list(), Elr: list(), LeaderPlusOne: rng.Int32N(5), LeaderEpoch: rng.Int32N(9), PartitionEpoch: rng.Int32N(9)}
	}
	tier := func() *pb.Tier {
		start := rng.Int64N(20)
		return &pb.Tier{Start: start, End: start + rng.Int64N(20), Manifest: bytes.Repeat([]byte{byte(1 + rng.IntN(250))}, 16), Objects: rng.Int32N(9), Bytes: rng.Int64N(1 << 40),
			LeaderEpoch: rng.Int32N(9), Generation: rng.Int32N(2)}
	}
	r := &pb.Record{Reason: fmt.Sprint("reason ", rng.IntN(5))}
	switch rng.IntN(20) {
	case 16, 17:
		r.Kind = &pb.Record_TierChanged{TierChanged: &pb.TierChanged{TopicId: id, Index: rng.Int32N(4), Tier: tier()}}
	case 18:
		r.Kind = &pb.Record_TierForgotten{TierForgotten: &pb.TierForgotten{TopicId: id}}
	case 19:
		c := &pb.TopicCreated{Name: name, Id: id, ForkOf: bytes.Repeat([]byte{7}, 16)}
		for range 1 + rng.IntN(4) {
			p := whole()
			p.Tier = tier()
			c.Partitions = append(c.Partitions, p)
		}
		for _, source := range rng.Perm(12)[:rng.IntN(4)] {
			s := &pb.Share{TopicId: make([]byte, 16)}
			s.TopicId[0] = byte(source)
			for range rng.IntN(5) {
				s.Ends = append(s.Ends, rng.Int64N(20))
			}
			c.Shares = append(c.Shares, s)
		}
		r.Kind = &pb.Record_TopicCreated{TopicCreated: c}
	case 13:
		rules := func() (rules []*pb.AclRule) {
			for range rng.IntN(4) {
				rules = append(rules, &pb.AclRule{ResourceType: 2 + rng.Int32N(2), PatternType: 3 + rng.Int32N(2), Name: name, Principal: "User:a", Host: "*",
					Operation: 2 + rng.Int32N(3), PermissionType: 2 + rng.Int32N(2)})
			}
			return rules
		}
		r.Kind = &pb.Record_AclsChanged{AclsChanged: &pb.AclsChanged{Removed: rules(), Added: rules()}}
	case 14:
		r.Kind = &pb.Record_ScramCredentialChanged{ScramCredentialChanged: &pb.ScramCredentialChanged{Credential: &pb.ScramCredential{User: name, Mechanism: 1 + rng.Int32N(2),
			Salt: id[:2], StoredKey: id[:3], ServerKey: id[:4], Iterations: rng.Int32N(4)}}}
	case 15:
		q := &pb.QuotaChanged{Entity: &pb.QuotaEntity{User: name, DefaultClientId: rng.IntN(2) == 0}}
		for _, k := range []string{"a", "b", "c"} {
			switch rng.IntN(3) {
			case 0:
				q.Set = append(q.Set, &pb.QuotaValue{Key: k, Value: rng.Float64()})
			case 1:
				q.Removed = append(q.Removed, k)
			}
		}
		r.Kind = &pb.Record_QuotaChanged{QuotaChanged: q}
	case 12:
		r.Kind = &pb.Record_LeaderEpochsRaised{LeaderEpochsRaised: &pb.LeaderEpochsRaised{Broker: rng.Int32N(5)}}
	case 0, 1:
		c := &pb.TopicCreated{Name: name, Id: id, Internal: rng.IntN(2) == 0}
		for range rng.IntN(70) {
			c.Partitions = append(c.Partitions, whole())
		}
		if rng.IntN(2) == 0 {
			c.Config = []*pb.ConfigEntry{{Key: "a", Value: "1"}, {Key: "b", Value: "2"}}
		}
		r.Kind = &pb.Record_TopicCreated{TopicCreated: c}
	case 2:
		r.Kind = &pb.Record_TopicDeleted{TopicDeleted: &pb.TopicDeleted{Id: id}}
	case 3, 4, 5, 6:
		c := &pb.PartitionChanged{TopicId: id, Index: rng.Int32N(70), NextLeaderEpoch: rng.IntN(2) == 0}
		if rng.IntN(2) == 0 {
			plusOne := rng.Int32N(5)
			c.LeaderPlusOne = &plusOne
		}
		if rng.IntN(2) == 0 {
			c.Isr = &pb.BrokerList{Ids: list()}
		}
		if rng.IntN(3) == 0 {
			c.Elr = &pb.BrokerList{Ids: list()}
		}
		if rng.IntN(5) == 0 {
			c.Replicas = &pb.BrokerList{Ids: list()}
		}
		if rng.IntN(4) == 0 {
			c.Whole = whole()
		}
		r.Kind = &pb.Record_PartitionChanged{PartitionChanged: c}
	case 7, 8:
		c := &pb.ConfigChanged{ResourceType: []int32{2, 4, 32}[rng.IntN(3)], ResourceName: name}
		for _, k := range []string{"a", "b", "c"} {
			switch rng.IntN(3) {
			case 0:
				c.Set = append(c.Set, &pb.ConfigEntry{Key: k, Value: fmt.Sprint(rng.IntN(3))})
			case 1:
				c.Removed = append(c.Removed, k)
			}
		}
		r.Kind = &pb.Record_ConfigChanged{ConfigChanged: c}
	case 9:
		r.Kind = &pb.Record_BrokerRegistered{BrokerRegistered: &pb.BrokerRegistered{Id: rng.Int32N(5), Rack: fmt.Sprint(rng.IntN(3)),
			Incarnation: bytes.Repeat([]byte{byte(rng.IntN(250))}, 16), Directory: bytes.Repeat([]byte{1}, 16),
			Endpoints: []*pb.Endpoint{{Listener: "PLAINTEXT", Host: "h", Port: 9092}}}}
	case 10:
		r.Kind = &pb.Record_BrokerRemoved{BrokerRemoved: &pb.BrokerRemoved{Id: rng.Int32N(5)}}
	case 11:
		r.Kind = &pb.Record_ProducerIdsAllocated{ProducerIdsAllocated: &pb.ProducerIDsAllocated{Next: rng.Int64N(1 << 30)}}
	}
	return r
}
