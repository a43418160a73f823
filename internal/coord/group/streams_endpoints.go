package group

import (
	"cmp"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/coord/group/streams"
)

// endpoint is where a process serves interactive queries (application.server).
type endpoint struct {
	host string
	port uint16
}

// endpoints tell the members of a streams group where the state of each partition is. They are
// immutable.
type endpoints struct {
	// epoch is a checksum of rows; 0 if there are none. Clients only echo it, so it need not
	// increase, and a counter would repeat its values after a failover.
	epoch int32
	// rows has one row for all threads of a process, because clients keep one for each endpoint.
	rows []kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpoint
}

func (g *streamsGroup) currentEndpoints(topics Topics) *endpoints {
	if g.endpoints != nil {
		return g.endpoints
	}
	tasks := map[endpoint]streams.Tasks{}
	for id, mb := range g.members { // in any order
		if at := mb.endpoint; at != nil {
			if tasks[*at] == nil {
				tasks[*at] = streams.Tasks{}
			}
			maps.Copy(tasks[*at], g.progress[id].Assigned)
		}
	}
	e := &endpoints{rows: make([]kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpoint, len(tasks))}
	byAddress := func(a, b endpoint) int { return cmp.Or(cmp.Compare(a.host, b.host), cmp.Compare(a.port, b.port)) }
	for i, at := range slices.SortedFunc(maps.Keys(tasks), byAddress) {
		row := &e.rows[i]
		row.UserEndpoint = kmsg.Endpoint{Host: at.host, Port: at.port}
		active := g.topology.Partitions(tasks[at], streams.Active, topics.Partitions)
		for _, topic := range slices.Sorted(maps.Keys(active)) {
			row.ActivePartitions = append(row.ActivePartitions,
				kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpointActivePartition{Topic: topic, Partitions: active[topic]})
		}
		standby := g.topology.Partitions(tasks[at], streams.Standby, topics.Partitions)
		for _, topic := range slices.Sorted(maps.Keys(standby)) {
			row.StandbyPartitions = append(row.StandbyPartitions,
				kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpointStandbyPartition{Topic: topic, Partitions: standby[topic]})
		}
	}
	if len(e.rows) > 0 {
		encoded := (&kmsg.StreamsGroupHeartbeatResponse{PartitionsByUserEndpoint: e.rows}).AppendTo(nil)
		e.epoch = max(1, int32(crc32.ChecksumIEEE(encoded)>>1))
	}
	g.endpoints = e
	return e
}
