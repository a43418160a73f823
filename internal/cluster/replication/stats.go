package replication

import (
	"slices"
	"sync/atomic"

	"chronik/internal/cluster/peer"
)

type counters struct {
	framesSent, bytesSent, writes atomic.Int64
	limitedBytes, copiesReceived  atomic.Int64 // of replicas that are not in sync
	framesReceived, bytesReceived atomic.Int64
	compactedReceived             atomic.Int64
	acksSent, acksReceived        atomic.Int64
	follows, parked, refusals     atomic.Int64
	truncates, resets, moves      atomic.Int64
	connects, retries             atomic.Int64
}

// Stats are counters since the start, of leaders and followers together unless noted.
type Stats struct {
	Inbound, Outbound       int     // connections from followers, connections to leaders
	HotFeeds, CatchUpFeeds  int     // followers of partitions led here, by connection
	ThrottledFeeds          int     // of these feeds, the ones that wait for a limit
	LimitedBytes            int64   // the part of BytesSent for followers that are not in sync
	LaggingPace, AddedPace  float64 // pace of copies, as a share of their normal rate
	InFlightBytes           int64   // sent to followers and not acknowledged
	FramesSent, BytesSent   int64   // Append and Watermark frames to followers, and bytes of their batches
	Writes                  int64   // writes to connections for these frames
	FramesReceived          int64   // from leaders
	BytesReceived           int64
	CompactedReceived       int64 // received frames with compacted ranges
	AckFramesSent           int64
	AckFramesReceived       int64
	Follows, Parked         int64
	Refusals                int64
	Truncates, Resets       int64
	Moves                   int64 // to the other connection, as a leader
	Connects, FollowRetries int64 // as a follower
}

// Stats visits every connection: call it for a scrape, not for a request.
func (s *Streams) Stats() Stats {
	c := &s.stats
	st := Stats{
		FramesSent: c.framesSent.Load(), BytesSent: c.bytesSent.Load(), Writes: c.writes.Load(), LimitedBytes: c.limitedBytes.Load(),
		FramesReceived: c.framesReceived.Load(), BytesReceived: c.bytesReceived.Load(), CompactedReceived: c.compactedReceived.Load(),
		AckFramesSent: c.acksSent.Load(), AckFramesReceived: c.acksReceived.Load(),
		Follows: c.follows.Load(), Parked: c.parked.Load(), Refusals: c.refusals.Load(),
		Truncates: c.truncates.Load(), Resets: c.resets.Load(), Moves: c.moves.Load(),
		Connects: c.connects.Load(), FollowRetries: c.retries.Load(),
		LaggingPace: s.lagging.pace(), AddedPace: s.added.pace(),
	}
	for _, o := range s.outbounds() {
		st.Inbound++
		o.mu.Lock()
		st.InFlightBytes += o.mu.inFlight
		for _, f := range o.mu.sessions {
			if f.state == feedStreaming && f.held && f.starved {
				st.ThrottledFeeds++
			}
			switch {
			case f.state != feedStreaming:
			case o.kind == peer.Hot:
				st.HotFeeds++
			default:
				st.CatchUpFeeds++
			}
		}
		o.mu.Unlock()
	}
	for _, src := range s.sources() {
		src.mu.Lock()
		for _, in := range src.mu.inbounds {
			if in.conn != nil {
				st.Outbound++
			}
		}
		src.mu.Unlock()
	}
	return st
}

func (s *Streams) outbounds() []*outbound {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.outbounds)
}
