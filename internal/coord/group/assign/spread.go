package assign

import "slices"

// improveRacks is the maximum number of racks for which partitions move between racks to make other
// partitions local (assigned to a rack that has a replica). With more racks, a partition is local
// only if its rack has capacity.
const improveRacks = 64

// spread chooses the rack of each partition, so that as many partitions as possible are local, and
// each rack gets the fair share of its members.
//
// A greedy choice is not enough. Suppose that racks a and b can each take one partition. Partition
// 0 has replicas in both, and partition 1 only in a. If 0 goes to a, 1 must be read across racks;
// moving 0 to b makes both local. This is a maximum flow from partitions to racks, computed with
// augmenting paths over the racks, of which there are few. Once a rack has reserved an extra
// partition for one of its members, it keeps that reservation. The search starts from the
// partitions that members keep, so that few partitions move.
type spread struct {
	*homogeneous
	rack     []int32 // the rack of each partition; none until the partition is placed
	members  []int   // the number of members in each rack
	count    []int   // the number of partitions in each rack
	reserved []int   // for each rack, how many of its members get one extra partition; the sum is at most extra
	left     int     // extra partitions that no rack has reserved

	lists *rackLists // nil if partitions do not move between racks
	dead  []bool     // for each rack, whether no path leads from it to a rack with capacity, now or later
	via   []step     // for each rack, the last step of the path that reached it
	queue []int32    // racks that the search has reached, in order
	seen  []bool     // for each rack, whether the search has reached it
}

// step is an edge of a path: the partition leaves rack from.
type step struct {
	from      int32
	partition int
}

func newSpread(h *homogeneous) *spread {
	n := h.racks.n
	s := &spread{
		homogeneous: h, rack: slices.Repeat([]int32{none}, h.partitions), left: h.extra,
		members: make([]int, n), count: make([]int, n), reserved: make([]int, n),
	}
	for _, r := range h.racks.ofMember {
		s.members[r]++
	}
	if h.racks.ofPartition != nil && n <= improveRacks {
		s.lists = newRackLists(&h.racks, s.rack)
		s.dead, s.seen, s.via = make([]bool, n), make([]bool, n), make([]step, n)
	}
	return s
}

// put places a partition in a rack.
func (s *spread) put(partition int, rack int32) {
	s.rack[partition] = rack
	s.count[rack]++
	if s.lists != nil {
		s.lists.note(partition)
	}
}

func (s *spread) take(partition int) {
	s.count[s.rack[partition]]--
	s.rack[partition] = none
}

// reserve lets one more member of the rack take a partition above the minimum share.
func (s *spread) reserve(rack int32) {
	s.reserved[rack]++
	s.left--
}

// free returns the unused capacity of the rack.
func (s *spread) free(rack int32) int {
	return s.members[rack]*s.minimum + s.reserved[rack] - s.count[rack]
}

// room reports whether the rack has capacity for a partition. If necessary, it reserves an extra
// partition for one of the rack's members.
func (s *spread) room(rack int32) bool {
	if s.free(rack) > 0 {
		return true
	}
	if s.left > 0 && s.reserved[rack] < s.members[rack] {
		s.reserve(rack)
		return true
	}
	return false
}

// place chooses the rack of every partition.
func (s *spread) place() {
	if s.racks.ofPartition != nil {
		for i := range s.rack {
			if s.rack[i] == none {
				if best := s.roomiest(s.racks.options(i)); best != none && s.room(best) {
					s.put(i, best)
				}
			}
		}
		for i := range s.rack {
			if s.lists != nil && (s.rack[i] == none || !s.racks.local(i, s.rack[i])) && len(s.racks.options(i)) > 0 {
				s.improve(i)
			}
		}
	}
	all := make([]int32, s.racks.n)
	for r := range all {
		all[r] = int32(r)
	}
	for i := range s.rack {
		if s.rack[i] == none {
			best := s.roomiest(all)
			if best == none || !s.room(best) {
				panic("assign: racks have less capacity than there are partitions")
			}
			s.put(i, best)
		}
	}
}

// roomiest returns the rack with the most capacity, including an extra partition that it could
// reserve; none if all are full.
func (s *spread) roomiest(among []int32) int32 {
	best, most := int32(none), 0
	for _, r := range among {
		room := 2 * s.free(r)
		if room == 0 && s.left > 0 && s.reserved[r] < s.members[r] {
			room = 1
		}
		if room > most {
			best, most = r, room
		}
	}
	return best
}

// improve moves the partition to a rack with one of its replicas (makes it local) if other
// partitions can move and remain local. It is a breadth-first search from the partition's local
// racks for a rack that has capacity, or that holds a partition that is not local.
func (s *spread) improve(partition int) {
	clear(s.seen)
	s.queue = s.queue[:0]
	for _, r := range s.racks.options(partition) {
		s.visit(r, step{from: none, partition: partition})
	}
	for i := 0; i < len(s.queue); i++ {
		r := s.queue[i]
		if s.ends(r, partition) {
			return
		}
		for other := range int32(s.racks.n) {
			if !s.seen[other] && !s.dead[other] {
				if p := s.lists.movable(r, other); p >= 0 {
					s.visit(other, step{from: r, partition: p})
				}
			}
		}
	}
	for _, r := range s.queue {
		s.dead[r] = true
	}
}

func (s *spread) visit(rack int32, by step) {
	if !s.seen[rack] && !s.dead[rack] {
		s.seen[rack] = true
		s.via[rack] = by
		s.queue = append(s.queue, rack)
	}
}

// ends reports whether the augmenting path can end at the rack, and if so applies the path.
func (s *spread) ends(rack int32, partition int) bool {
	from := s.rack[partition]
	switch {
	case rack == from:
	case s.room(rack):
	default:
		displaced := s.lists.displaceable(rack)
		if displaced < 0 {
			return false
		}
		s.take(displaced)
		if from != none { // the two partitions swap racks
			defer s.put(displaced, from)
		}
	}
	for to := rack; to != none; {
		by := s.via[to]
		if s.rack[by.partition] != none {
			s.take(by.partition)
		}
		s.put(by.partition, to)
		to = by.from
	}
	return true
}
