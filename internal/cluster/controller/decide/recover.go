package decide

import (
	"fmt"
	"math"
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// The lost majority may have gone on without the survivors, and clients and the bucket remember the
// numbers that it has used. A recovery skips far more of each than a restore does, because a
// survivor can be weeks behind, and may have missed several of those smaller jumps.
const (
	recoveryEpochs      = 100 * metadata.PromotedEpochs
	recoveryProducerIDs = 1 << 44
	recoveryOffsets     = 1 << 32 // metadata offsets, which are also the epochs of brokers
)

// recoveryVoters is the largest number of survivors that become voters.
const recoveryVoters = 3

const recoveryReason = "recovered from a lost majority"

// Recovery describes the cluster that the survivors of a lost majority become.
type Recovery struct {
	Lineage   metadata.Lineage
	Level     compat.Level
	Time      time.Time
	Survivors []*metadata.Broker // fenced, and sorted by ID
	GivenUp   []string           // the cluster addresses of the other nodes
	// Holders lists for each partition the survivors that have the log which continues. The first
	// one becomes the leader.
	Holders map[kafka.TopicPartition][]kafka.BrokerID
	Claim   *metadata.Claim // nil without a bucket
}

// Recover returns the first image of the recovered cluster. img is the newest that is known of the
// old one. No controller runs at that time; the survivors store the result as a snapshot.
func Recover(img *metadata.Image, r Recovery) (*metadata.Image, error) {
	skip := &pb.Record{Kind: &pb.Record_ProducerIdsAllocated{
		ProducerIdsAllocated: &pb.ProducerIDsAllocated{Next: int64(img.NextProducerID()) + recoveryProducerIDs},
	}}
	skipped, _ := img.Apply(img.Offset()+1, &pb.Entry{Records: []*pb.Record{skip}})
	records := []*pb.Record{
		levelRaised(r.Level, nil),
		{Kind: &pb.Record_ConfigChanged{ConfigChanged: metadata.LineageChanged(r.Lineage)}},
		{Kind: &pb.Record_ConfigChanged{ConfigChanged: metadata.GivenUpChanged(r.GivenUp, r.Time)}},
		skip,
		{Kind: &pb.Record_ConfigChanged{ConfigChanged: skipped.ProducersInherited()}}, // including those of the lost nodes
	}
	records = append(records, r.members(img)...)
	for topic, p := range img.Partitions() {
		if p.LeaderEpoch > math.MaxInt32-2*recoveryEpochs {
			return nil, fmt.Errorf("the leader epoch of %s/%d is %d, too high to be raised", topic.Name, p.Index, p.LeaderEpoch)
		}
		records = append(records, &pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: r.partition(topic, p)}})
	}
	if r.Claim != nil {
		records = append(records, &pb.Record{Kind: &pb.Record_BucketClaimed{BucketClaimed: metadata.ClaimMessage(*r.Claim)}})
	}
	for _, record := range records {
		record.Reason = recoveryReason
	}
	next, _ := img.Apply(img.Offset()+recoveryOffsets, &pb.Entry{TimeMs: r.Time.UnixMilli(), Records: records})
	return next, nil
}

func (r Recovery) lost(id kafka.BrokerID) bool {
	return !slices.ContainsFunc(r.Survivors, func(b *metadata.Broker) bool { return b.ID == id })
}

// members returns the records that replace the brokers and voters by the survivors.
func (r Recovery) members(img *metadata.Image) (records []*pb.Record) {
	// Survivors are removed as well, so that their downtime for rebalance.lost.ms begins now.
	for b := range img.Brokers() {
		records = append(records, &pb.Record{Kind: &pb.Record_BrokerRemoved{BrokerRemoved: &pb.BrokerRemoved{Id: int32(b.ID)}}})
		if r.lost(b.ID) {
			records = append(records, State{Image: img}.forgetMembership(b.ID, recoveryReason)...)
		}
	}
	var voters []metadata.Voter
	for _, b := range r.Survivors {
		records = append(records, &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: metadata.BrokerMessage(b)}})
		if len(voters) < recoveryVoters {
			voters = append(voters, metadata.Voter{ID: b.ID, Directory: b.Directory, Address: b.ClusterAddress})
		}
	}
	changed := &pb.VotersChanged{Voters: metadata.VoterMessages(voters)}
	return append(records, &pb.Record{Kind: &pb.Record_VotersChanged{VotersChanged: changed}})
}

// partition makes a partition move from its holders to the replicas that it had.
//
// Suppose that node 1 is left of the replicas 1, 2 and 3. If the list stayed as it is, a topic with
// min.insync.replicas=2 could be neither written nor read until a new node has copied all of it. If
// it shrank to node 1, nobody would remember the replication factor. In a move from [1] to
// [1, 2, 3], only node 1 counts for min.insync.replicas, and the move ends when new nodes have
// taken the IDs or the places of the lost ones.
func (r Recovery) partition(topic *metadata.Topic, p *metadata.Partition) *pb.PartitionChanged {
	holders := r.Holders[topic.TopicPartition(p.Index)]
	leader := holders[0]
	target := slices.Clone(p.Target())
	if len(target) == 0 { // the partition is known only from its objects in the bucket
		target = []kafka.BrokerID{leader}
	}
	if !slices.Contains(target, leader) {
		target[max(0, slices.IndexFunc(target, r.lost))] = leader
	}
	move := &pb.Reassignment{}
	if len(lists.Without(target, holders)) > 0 {
		move = metadata.ReassignmentMessage(&metadata.Reassignment{
			Original: intersection(target, holders), Target: target, PlacedFrom: p.PlacedFrom,
		})
	}
	return &pb.PartitionChanged{
		TopicId: topic.ID[:], Index: p.Index,
		Replicas:      &pb.BrokerList{Ids: metadata.BrokerNumbers(target)},
		Isr:           &pb.BrokerList{Ids: []int32{int32(leader)}},
		Elr:           &pb.BrokerList{},
		LastKnownElr:  &pb.BrokerList{},
		Reassignment:  move,
		LeaderPlusOne: new(int32(0)), // the only member of the ISR is elected when it starts
		LeaderEpoch:   int32(p.LeaderEpoch + recoveryEpochs),
	}
}
