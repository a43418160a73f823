package assign

import (
	"cmp"
	"slices"

	"chronik/internal/base/kafka"
)

// ShareName is the name of the assignor of share groups.
const ShareName = "simple"

// Share returns the assignment of each member of a share group (KIP-932), in the order of
// Input.Members. Topics with the same subscribers form a pool. Each partition of a pool gets
// ceil(members / partitions) members, whose numbers of partitions differ by one at most. Within
// these rules, members keep their partitions.
func Share(in Input) []Assignment {
	got := make([][]kafka.TopicPartition, len(in.Members))
	for _, p := range poolsOf(in) {
		p.assign(in.Members, got)
	}
	out := make([]Assignment, len(in.Members))
	for i, partitions := range got {
		out[i] = Of(partitions)
	}
	return out
}

// Of returns the assignment of distinct partitions, which it sorts.
func Of(partitions []kafka.TopicPartition) (a Assignment) {
	slices.SortFunc(partitions, kafka.TopicPartition.Compare)
	for _, tp := range partitions {
		if len(a) == 0 || a[len(a)-1].Topic != tp.Topic {
			a = append(a, TopicPartitions{Topic: tp.Topic})
		}
		last := &a[len(a)-1]
		last.Partitions = append(last.Partitions, tp.Partition)
	}
	return a
}

// sharePool has topics with the same subscribers.
type sharePool struct {
	topics     []kafka.TopicID
	partitions []kafka.TopicPartition
	members    []int // indexes of Input.Members
}

func poolsOf(in Input) (pools []*sharePool) {
	for _, t := range in.Topics {
		var members []int
		for i := range in.Members {
			if _, ok := slices.BinarySearchFunc(in.Members[i].Topics, t.ID, Compare); ok {
				members = append(members, i)
			}
		}
		if members == nil || t.Partitions == 0 {
			continue
		}
		at := slices.IndexFunc(pools, func(p *sharePool) bool { return slices.Equal(p.members, members) })
		if at < 0 {
			at, pools = len(pools), append(pools, &sharePool{members: members})
		}
		p := pools[at]
		p.topics = append(p.topics, t.ID)
		for i := range int32(t.Partitions) {
			p.partitions = append(p.partitions, kafka.TopicPartition{Topic: t.ID, Partition: i})
		}
	}
	return pools
}

// assign adds the pool's partitions to got, which has those of each member.
func (p *sharePool) assign(members []Member, got [][]kafka.TopicPartition) {
	sharing := (len(p.members) + len(p.partitions) - 1) / len(p.partitions)
	places := sharing * len(p.partitions)
	least, spare := places/len(p.members), places%len(p.members)
	vacant := make(map[kafka.TopicPartition]int, len(p.partitions))
	for _, tp := range p.partitions {
		vacant[tp] = sharing
	}
	own := make([][]kafka.TopicPartition, len(members))
	// give assigns a partition if that leaves the member with at most limit partitions.
	give := func(i int, tp kafka.TopicPartition, limit int) {
		if vacant[tp] > 0 && len(own[i]) < limit && (sharing == 1 || !slices.Contains(own[i], tp)) {
			vacant[tp]--
			if own[i] = append(own[i], tp); len(own[i]) > least {
				spare--
			}
		}
	}
	// If the assignments do not divide evenly, the extra ones go to the members with the fewest
	// partitions in other pools.
	slices.SortStableFunc(p.members, func(a, b int) int { return cmp.Compare(len(got[a]), len(got[b])) })
	for extra := range 2 {
		for _, i := range p.members {
			for _, topic := range p.topics {
				for _, index := range members[i].Target.Of(topic) {
					give(i, kafka.TopicPartition{Topic: topic, Partition: index}, least+min(extra, spare))
				}
			}
		}
	}
	for extra := range 2 {
		next := 0 // members take turns, which spreads each topic over them
		for _, tp := range p.partitions {
			for tried := 0; vacant[tp] > 0 && tried < len(p.members); tried++ {
				give(p.members[next], tp, least+extra)
				next = (next + 1) % len(p.members)
			}
		}
	}
	for _, i := range p.members {
		got[i] = append(got[i], own[i]...)
	}
}
