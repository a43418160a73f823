package httpapi

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/coord/group"
	"chronik/internal/coord/txn"
)

// clusterSamples collects the state of the cluster and of the partitions led by this node.
func (c *Components) clusterSamples(out samples) {
	img, status := c.Metadata.Image(), c.Metadata.Status()
	out.gauge("chronik_metadata_offset", "Offset of the last applied metadata record.", int64(img.Offset()))
	out.gauge("chronik_cluster_level", "Level of the cluster: which formats its nodes may write; see docs/operate/upgrade.md.", int64(img.Level()))
	out.gauge("chronik_topics", "Topics in the cluster.", int64(img.TopicCount()))
	out.gauge("chronik_partitions", "Partitions in the cluster.", int64(img.PartitionCount()))
	health, counts := survey(img)
	out.gauge("chronik_partitions_offline", "Partitions in the cluster without a leader.", int64(health.Offline))
	out.gauge("chronik_partitions_under_replicated", "Partitions in the cluster with replicas that are not in sync.", int64(health.UnderReplicated))
	out.gauge("chronik_partitions_under_min_insync",
		"Partitions in the cluster with fewer in-sync replicas than min.insync.replicas.", int64(health.UnderMinISR))
	out.gauge("chronik_partitions_moving", "Partitions in the cluster whose replicas are moving.", int64(rebalance.MovingPartitions(img)))
	fenced := int64(0)
	for broker := range img.Brokers() {
		if broker.Fenced {
			fenced++
		}
	}
	out.gauge("chronik_brokers", "Registered brokers.", int64(img.BrokerCount()))
	out.gauge("chronik_brokers_fenced", "Registered brokers that are fenced: stopped, disconnected or starting.", fenced)
	out.gauge("chronik_controller_is_self", "1 on the controller.", truth(status.Leader == c.NodeID))
	out.gauge("chronik_controller_known", "1 while this node knows the controller.", truth(status.Leader != kafka.NoLeader))
	out.counter("chronik_controller_elections_total", "Controller elections seen by this node since its start.", status.Elections)
	out.gauge("chronik_lease_held", "1 while this node's lease is valid: it may serve reads and acks=1 as a leader.", truth(c.LeaseValid()))

	led, replicas := counts[c.NodeID].led, c.Replicas.Stats()
	out.gauge("chronik_replicas_led", "Partitions led by this node.", int64(led.Partitions))
	out.gauge("chronik_replicas_under_replicated", "Partitions led by this node with replicas that are not in sync.", int64(led.UnderReplicated))
	out.gauge("chronik_replicas_under_min_insync", "Partitions led by this node with fewer in-sync replicas than min.insync.replicas.", int64(led.UnderMinISR))
	out.counter("chronik_replica_differences_total",
		"Ranges in which other replicas have other committed records than those that this node leads.", replicas.Differences)
	out.counter("chronik_produce_expired_records_total",
		"Records produced to this node that were already older than their topic's retention.", replicas.Expired)
	out.gauge("chronik_appends_waiting", "Appends that wait for acknowledgement.", int64(replicas.Waiting))
	out.seconds("chronik_fetch_backlog_delay_seconds_total",
		"Time for which responses to consumers of a backlog were delayed, so that producers wait less.", c.API.BacklogDelay())
	c.followerSamples(out)
	c.tierSamples(out)
	c.regionSamples(out)
	c.publisherSamples(out)
	c.linkSamples(out)
	if c.BucketProblems != nil {
		out.gauge("chronik_bucket_problems",
			"The reasons that this node knows why nodes cannot use the bucket until an operator acts.",
			int64(len(c.BucketProblems())))
	}
}

func (c *Components) followerSamples(out samples) {
	type lags struct{ sum, largest, absent int64 }
	followers := map[kafka.BrokerID]lags{}
	for _, p := range c.Replicas.Partitions() {
		s := p.Status()
		for i := range s.Followers {
			f := &s.Followers[i]
			l, lag := followers[f.Broker], max(0, followerLag(&s, f))
			l.sum, l.largest = l.sum+lag, max(l.largest, lag)
			if !f.Connected {
				l.absent++
			}
			followers[f.Broker] = l
		}
	}
	for _, id := range slices.Sorted(maps.Keys(followers)) {
		l, label := followers[id], strconv.Itoa(int(id))
		out.gauge("chronik_follower_lag_records",
			"Records of partitions led by this node that the follower has not acknowledged as durable.",
			l.sum, "follower", label)
		out.gauge("chronik_follower_lag_records_max",
			"The largest lag of the follower in one partition led by this node, in records.", l.largest, "follower", label)
		out.gauge("chronik_follower_partitions_absent",
			"Partitions led by this node that the follower has a replica of but does not replicate.",
			l.absent, "follower", label)
	}
}

// eventCounts counts metadata events since the node began to serve.
type eventCounts struct {
	shrinks, expands, leaders, fences atomic.Int64
}

// follow counts events until ctx ends or the metadata are closed.
func (c *eventCounts) follow(ctx context.Context, cursor *metadata.Cursor) {
	for batch := range cursor.Batches(ctx) {
		for _, event := range batch.Events {
			c.count(event)
		}
	}
}

func (c *eventCounts) count(event metadata.Event) {
	switch e := event.(type) {
	case metadata.ISRUpdated:
		h := e.Partition.History // the last entry is this change
		if len(h) < 2 {
			return
		}
		switch before, after := h[len(h)-2].ISR, h[len(h)-1].ISR; {
		case len(after) < len(before):
			c.shrinks.Add(1)
		case len(after) > len(before):
			c.expands.Add(1)
		}
	case metadata.PartitionLeaderChanged:
		c.leaders.Add(1)
	case metadata.BrokerFenced:
		c.fences.Add(1)
	}
}

func (c *eventCounts) samples(out samples) {
	out.counter("chronik_isr_shrinks_total", "Removals from in-sync sets in the cluster since this node's start.", c.shrinks.Load())
	out.counter("chronik_isr_expands_total", "Additions to in-sync sets in the cluster since this node's start.", c.expands.Load())
	out.counter("chronik_leader_changes_total", "Changes of a partition's leader or leader epoch in the cluster since this node's start.", c.leaders.Load())
	out.counter("chronik_broker_fencings_total", "Brokers fenced in the cluster since this node's start.", c.fences.Load())
}

const (
	// lagSeriesMax bounds the time series of committed offsets in one scrape; further offsets are
	// only counted.
	lagSeriesMax = 20_000
	// scrapeWait bounds how long a scrape waits for coordinators.
	scrapeWait = 2 * time.Second
)

func (s *Server) scrapeContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(s.closing, scrapeWait)
}

// groupSamples collects the state of the groups that this node coordinates.
func (c *Components) groupSamples(ctx context.Context, out samples) {
	type kind struct{ typ, state string }
	states := map[kind]int64{}
	series, members, omitted := 0, int64(0), int64(0)
	views := c.Groups.Views(ctx)
	logs := c.logsOf(ctx, views...)
	logs.Time(ctx, slices.DeleteFunc(slices.Clone(views), func(v group.View) bool { return len(v.Shares) == 0 })...)
	for _, v := range views {
		states[kind{v.Type, v.State}]++
		members += int64(len(v.Members))
		if len(v.Members) > 0 {
			out.gauge("chronik_group_members", "Members of a group, for groups with members.", int64(len(v.Members)), "group", v.Group, "type", v.Type)
			out.gauge("chronik_group_uncommitted_records",
				"Offsets in the assigned partitions for which a group has committed nothing, and which chronik_group_lag lacks.",
				logs.Uncommitted(&v), "group", v.Group)
		}
		weight := len(v.Offsets)
		if len(v.Shares) > 0 {
			weight *= queueWeight
			deadLetterSamples(out, &v, logs, series+weight > lagSeriesMax)
		}
		if series+weight > lagSeriesMax {
			omitted += int64(len(v.Offsets))
			continue
		}
		series += weight
		for _, o := range logs.Offsets(&v, time.Now()) {
			labels := []string{"group", v.Group, "topic", o.Topic, "partition", strconv.Itoa(int(o.Partition))}
			out.gauge("chronik_group_committed_offset", "Committed offset of a group, by partition.", int64(o.Offset), labels...)
			if o.Lag >= 0 {
				out.gauge("chronik_group_lag",
					"Offsets from a group's committed offset, or the log start offset if that is higher, "+
						"to the high watermark, without markers and aborted records, by partition; "+
						"absent while its leader does not respond.",
					o.Lag, labels...)
			}
			if o.Queue != nil {
				queueSamples(out, v.Group, &o)
			}
		}
	}
	for k, n := range states {
		out.gauge("chronik_groups", "Groups coordinated by this node, by type and state.", n, "type", k.typ, "state", k.state)
	}
	out.gauge("chronik_group_members_all", "Members of all groups coordinated by this node.", members)
	out.gauge("chronik_group_lag_omitted", "Committed offsets without chronik_group_lag, because there are too many for one scrape.", omitted)
	r := c.Groups.Rebalances()
	out.counter("chronik_group_rebalances_total", "Group rebalances completed on this node since its start.", r.Count)
	out.histogram("chronik_group_rebalance_seconds", "Duration of rebalances, from their cause until the group was stable.", r.Bounds, r.Buckets, r.Seconds)
}

// transactionSamples collects the state of the transactional IDs that this node coordinates.
func (c *Components) transactionSamples(ctx context.Context, out samples) {
	states := map[txn.Status]int64{}
	oldest, now := int64(0), c.Now().UnixMilli()
	for _, shard := range c.Transactions.List(func(*txn.Description) bool { return true }) {
		rows, err := shard.Wait(ctx)
		if err != nil {
			continue // the partition of __transaction_state is loading, or has moved
		}
		for i := range rows {
			d := &rows[i]
			states[d.Status]++
			if d.Status == txn.Ongoing || d.Status == txn.PrepareCommit || d.Status == txn.PrepareAbort {
				oldest = max(oldest, now-d.Started)
			}
		}
	}
	for s := txn.Empty; s <= txn.CompleteAbort; s++ {
		out.gauge("chronik_transactional_ids", "Transactional IDs coordinated by this node, by state.", states[s], "state", s.String())
	}
	out.fraction("chronik_transaction_oldest_seconds",
		"Age of the oldest incomplete transaction coordinated by this node; 0 without one.", float64(oldest)/1000)
}
