package assign

import "slices"

// racks has the racks of members and partitions as indexes. A partition is local to a rack that has
// one of its replicas. Racks without members are ignored.
type racks struct {
	n           int       // number of racks; the last one is for members without a rack
	ofMember    []int32   // the rack of each member
	ofPartition [][]int32 // the racks of each partition; nil if no partition can be local
}

func newRacks(p *problem) racks {
	index := map[string]int32{}
	r := racks{ofMember: make([]int32, len(p.in.Members))}
	for m := range p.in.Members {
		name := p.in.Members[m].Rack
		if _, ok := index[name]; !ok && name != "" {
			index[name] = int32(len(index))
		}
	}
	for m := range p.in.Members {
		if name := p.in.Members[m].Rack; name != "" && len(index) > 0 {
			r.ofMember[m] = index[name]
		} else {
			r.ofMember[m] = int32(len(index))
		}
	}
	r.n = len(index) + 1
	if len(index) > 0 {
		r.partitions(p, index)
	}
	if r.ofPartition == nil { // all members are equivalent
		r.n = 1
		clear(r.ofMember)
	}
	return r
}

func (r *racks) partitions(p *problem, index map[string]int32) {
	var known bool
	of := make([][]int32, p.partitions)
	for t := range p.topics {
		row := &p.topics[t]
		for n := range min(len(row.Racks), row.Partitions) {
			var list []int32
			for _, name := range row.Racks[n] {
				if i, ok := index[name]; ok && !slices.Contains(list, i) {
					list = append(list, i)
				}
			}
			known = known || len(list) > 0
			of[row.first+n] = list
		}
	}
	if known {
		r.ofPartition = of
	}
}

// local reports whether the partition has a replica in the rack.
func (r *racks) local(partition int, rack int32) bool {
	return r.ofPartition != nil && slices.Contains(r.ofPartition[partition], rack)
}

// options returns the racks that have a replica of the partition and a member.
func (r *racks) options(partition int) []int32 {
	if r.ofPartition == nil {
		return nil
	}
	return r.ofPartition[partition]
}

// rackLists finds partitions that can move to another rack. A partition is added whenever it enters
// a rack; outdated entries are removed when they are found.
type rackLists struct {
	racks *racks
	rack  []int32 // the rack of each partition
	moves [][]int // by rack*n+other: local partitions of rack that would also be local in other
	weak  [][]int // for each rack, its partitions that are not local
}

func newRackLists(r *racks, rack []int32) *rackLists {
	return &rackLists{racks: r, rack: rack, moves: make([][]int, r.n*r.n), weak: make([][]int, r.n)}
}

func (l *rackLists) clear() {
	for i := range l.moves {
		l.moves[i] = l.moves[i][:0]
	}
	for i := range l.weak {
		l.weak[i] = l.weak[i][:0]
	}
}

func (l *rackLists) note(partition int) {
	rack := l.rack[partition]
	if !l.racks.local(partition, rack) {
		l.weak[rack] = append(l.weak[rack], partition)
		return
	}
	for _, other := range l.racks.options(partition) {
		if other != rack {
			edge := int(rack)*l.racks.n + int(other)
			l.moves[edge] = append(l.moves[edge], partition)
		}
	}
}

// movable returns a local partition of the rack that would also be local in the other; -1 if there
// is none.
func (l *rackLists) movable(rack, other int32) int {
	return l.last(&l.moves[int(rack)*l.racks.n+int(other)], rack)
}

// displaceable returns a partition of the rack that is not local; -1 if there is none.
func (l *rackLists) displaceable(rack int32) int { return l.last(&l.weak[rack], rack) }

func (l *rackLists) last(list *[]int, rack int32) int {
	for n := len(*list); n > 0; n = len(*list) {
		if p := (*list)[n-1]; l.rack[p] == rack {
			return p
		}
		*list = (*list)[:n-1]
	}
	return -1
}
