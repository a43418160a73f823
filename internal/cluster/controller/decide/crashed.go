package decide

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// This file decides what a crash costs a replica, and finds a leader when no replica is left that
// can be taken at its word (README.md).
//
// Suppose that offset 99 is acknowledged, and all three brokers crash. Broker 1 keeps its log, but
// broker 2 loses records that it had not fsynced, and broker 3 the end of its WAL. Each leaves the
// ISR when it registers again. Once the partition has no leader, they report that their logs end at
// 100, 80 and 90, and broker 1 is elected. The reports are in the metadata, so another controller
// can go on at any point.

// syncKey is the topic key whose value "interval" acknowledges records before they are on disk.
const syncKey = "sync"

// provesStop reports whether a broker's data directory is as its last registered process left it.
// An older copy of the directory may show a clean stop too, but that of an earlier process.
func (s State) provesStop(c metadata.RegisterBroker, old *metadata.Broker) bool {
	return !hadProcess(old) || !s.Image.Has(compat.CleanStopProof) || c.Stopped == old.Incarnation
}

// hadProcess is false for a new broker, and after `chronik recover`, which registers no process.
func hadProcess(b *metadata.Broker) bool { return b != nil && b.Incarnation != [16]byte{} }

// dropUntrusted takes from a returning broker the claim that its replica has all committed records,
// as far as a new disk or a crash may have made that untrue.
func (s State) dropUntrusted(ch *partitionChange, c metadata.RegisterBroker, wiped, unsynced, reportsIntervals bool) {
	switch {
	case wiped:
		ch.reason = fmt.Sprintf("broker %d registered with another data directory", c.ID)
		ch.next.ISR = without(ch.next.ISR, c.ID)
		ch.ineligible = []kafka.BrokerID{c.ID}
	case unsynced:
		ch.reason = fmt.Sprintf("broker %d registered after a crash, and may have lost records that were not fsynced", c.ID)
		s.distrust(ch, c.ID)
		// A candidate that stays is elected from the ELR. That tells the other replicas that it may
		// lack committed records, as after an unclean election.
		if !s.alone(c.ID) {
			ch.next.ISR = without(ch.next.ISR, c.ID)
		}
	case c.Crashed && !reportsIntervals && s.syncsByInterval(ch.topic):
		ch.reason = fmt.Sprintf("broker %d registered after an unclean stop; the topic's sync is interval", c.ID)
		s.distrust(ch, c.ID)
	case c.Crashed && s.compares(ch.old, c.ID) && slices.Contains(ch.old.Candidates(), c.ID):
		ch.reason = fmt.Sprintf("broker %d registered after a crash", c.ID)
		ch.next.ISR = without(ch.next.ISR, c.ID)
		ch.crashed = []kafka.BrokerID{c.ID}
	}
}

// reportsIntervals reports whether a broker's last process has certainly noted its topics with
// sync=interval, for the registration after a crash. Its release can be older than the cluster's
// level if the level was raised without it.
func (s State) reportsIntervals(old *metadata.Broker) bool {
	if !s.Image.Has(compat.IntervalReports) {
		return false
	}
	return !hadProcess(old) || old.Release.Supports(compat.IntervalReports)
}

// defersSync reports whether a topic acknowledges records before they are on disk.
func (s State) defersSync(topic *metadata.Topic) bool {
	value, own := topic.Config[syncKey]
	if !own && !topic.Internal && s.Defaults.SyncBackground {
		return true
	}
	return strings.TrimSpace(value) == "background" || s.syncsByInterval(topic)
}

func (s State) syncsByInterval(topic *metadata.Topic) bool {
	if value, ok := topic.Config[syncKey]; ok {
		return strings.TrimSpace(value) == "interval"
	}
	if value, ok := s.Image.Config(metadata.Resource{Type: metadata.BrokerResource})[syncKey]; ok {
		return value == "interval"
	}
	return s.Defaults.SyncInterval
}

// compares reports whether a replica's log can be compared with another one.
func (s State) compares(p *metadata.Partition, id kafka.BrokerID) bool {
	return s.Image.Has(compat.LogReports) && slices.ContainsFunc(without(p.Replicas, id), s.registered)
}

func (s State) registered(id kafka.BrokerID) bool { return s.Image.Broker(id) != nil }

// distrust removes a replica that may lack committed records from the ISR and the ELR, so that the
// partition waits for a replica that has them all, or else for the most complete log. If logs
// cannot be compared, the last candidate stays, because the partition needs a leader.
func (s State) distrust(ch *partitionChange, id kafka.BrokerID) {
	compares := s.compares(ch.old, id)
	candidates := ch.old.Candidates()
	if !slices.Contains(candidates, id) || len(candidates) == 1 && !compares {
		return
	}
	ch.next.ISR = without(ch.next.ISR, id)
	ch.ineligible = []kafka.BrokerID{id}
	if compares {
		ch.crashed = ch.ineligible
	}
}

// lastKnown returns the partition's LastKnownELR after the change. Like the ELR, it is cleared once
// the high watermark can advance without its members.
func (c *partitionChange) lastKnown(img *metadata.Image) []kafka.BrokerID {
	if len(c.old.LastKnownELR)+len(c.crashed) == 0 || !c.stalls(img) {
		return nil
	}
	known := slices.Concat(lists.Without(c.old.LastKnownELR, c.ineligible), c.crashed)
	return slices.Sorted(slices.Values(intersection(lists.Without(c.next.Replicas, c.next.ISR), known)))
}

// electByLogs elects the replica with the most complete log, unless the partition must wait for a
// report or for that replica. p is the partition after the change so far.
func (c *partitionChange) electByLogs(s State, p *metadata.Partition) {
	present := s.Image.Reported(p, lists.Filter(p.Replicas, s.live))
	missing := lists.Without(lists.Filter(p.Replicas, s.registered), present)
	witnesses := lists.Without(intersection(p.Candidates(), present), c.reserves(s.Image, present))
	switch {
	case p.Recovering() && len(s.Image.AwaitedReports(p)) == 0:
		present = p.Replicas
		witnesses = p.LastKnownELR
	case len(witnesses) == 0 || len(lists.Without(missing, c.silent)) > 0:
		return
	case c.fittest(s, witnesses) != kafka.NoLeader:
		// What only a damaged log has beyond an intact candidate's end was not committed.
		present = lists.Filter(present, func(id kafka.BrokerID) bool { return c.fitnessFor(s, id) != unfit })
	}
	earlier, ranked := intersection(c.earlier, present), *p
	ranked.LastKnownELR = lists.Set(p.LastKnownELR, earlier) // they were in sync at the last commit, too
	complete := s.Image.MostComplete(&ranked, present)
	leader := c.fittest(s, c.settledPeers(s, p, complete))
	if leader == kafka.NoLeader {
		leader = c.fittest(s, complete)
	}
	if leader == kafka.NoLeader {
		return
	}
	// The logs of the other candidates may now diverge from the leader's.
	c.crashed = slices.Concat(c.crashed, p.Candidates())
	// Two witnesses vouch for each other, because one damaged node explains only one short log.
	// A log that acknowledges before the fsync can be short without any damage, and logs that
	// diverge cannot both be intact.
	if all := lists.Set(witnesses, earlier); !s.defersSync(c.topic) && s.Image.ContainsLogs(p, leader, all) {
		witnesses = all
	}
	later := laterLogs(s.Image, p, leader)
	byLogs := basis{examined: true}
	if len(missing) > 0 && len(witnesses) == 1 {
		byLogs.doubt = fmt.Sprintf("without the logs of %v", missing)
	} else if len(later) > 0 && len(lists.Without(intersection(p.Candidates(), present), later)) < 2 {
		byLogs.doubt = fmt.Sprintf("the logs of %v have other records", later)
	}
	c.setLeader(s, leader, byLogs)
}

// settledPeers returns who goes before the replicas that a move adds, whose files may be older
// than a deletion: the others with a most complete log, or else those that have deleted all of it.
func (c *partitionChange) settledPeers(s State, p *metadata.Partition, complete []kafka.BrokerID) []kafka.BrokerID {
	if settled := p.Settled(complete); len(settled) > 0 || len(complete) == 0 {
		return settled
	}
	best, _ := s.Image.ReportedEnd(p, complete[0])
	return lists.Filter(p.Settled(p.Replicas), func(id kafka.BrokerID) bool {
		end, _ := s.Image.ReportedEnd(p, id)
		unreadable := s.Damaged.has(id, c.topic.TopicPartition(p.Index)) // it reports no epoch either
		return !unreadable && end.Epoch == kafka.NoLeaderEpoch && end.Offset == best.Offset
	})
}

// laterLogs returns the replicas whose last record is of a later epoch than the new leader's. That
// record was not committed, unless the leader's log is an older copy.
func laterLogs(img *metadata.Image, p *metadata.Partition, leader kafka.BrokerID) []kafka.BrokerID {
	elected, _ := img.ReportedEnd(p, leader)
	return lists.Filter(p.Replicas, func(id kafka.BrokerID) bool {
		end, reported := img.ReportedEnd(p, id)
		return reported && elected.Epoch != kafka.NoLeaderEpoch && end.Epoch > elected.Epoch
	})
}

// lossOffset returns the offset from which a new leader may lack committed records. That is its
// log's end, unless another replica may have records that a later leader wrote or committed: their
// logs then diverge somewhere before, and the result is 0.
func lossOffset(img *metadata.Image, p *metadata.Partition, leader kafka.BrokerID) kafka.Offset {
	end, reported := img.ReportedEnd(p, leader)
	past := p.Past()
	ledLater := max(past.Since, past.Led) > end.Epoch
	silent := len(img.Reported(p, p.Replicas)) < len(p.Replicas)
	if !reported || len(laterLogs(img, p, leader)) > 0 || (ledLater && (silent || !p.InSyncAtLastCommit(leader))) {
		return 0
	}
	return end.Offset
}

// comparedReason is the reason for an election by electByLogs.
const comparedReason = "all in-sync replicas crashed; the most complete log was elected"

// reportLogs stores reports, and elects the leaders that they decide. It skips an outdated report:
// the broker sees in the metadata whether it still owes one.
func (s State) reportLogs(c metadata.ReportLogs) Decision {
	var records []*pb.Record
	var reported []kafka.TopicPartition
	for _, l := range c.Logs {
		p := s.Image.Partition(l.Partition)
		if p == nil || p.PartitionEpoch != l.Base || !s.Image.OwesReport(p, l.Report.Broker) ||
			s.Image.Broker(l.Report.Broker).Epoch != l.Report.BrokerEpoch {
			continue
		}
		m := &pb.LogReported{TopicId: l.Partition.Topic[:], Index: p.Index, Report: metadata.LogReportMessage(l.Report)}
		records = append(records, &pb.Record{Reason: "log end reported", Kind: &pb.Record_LogReported{LogReported: m}})
		reported = append(reported, l.Partition)
	}
	s.Image = s.imageAfter(records...)
	slices.SortFunc(reported, kafka.TopicPartition.Compare)
	for _, id := range slices.Compact(reported) {
		ch := change(s.Image.TopicByID(id.Topic), s.Image.Partition(id), comparedReason)
		ch.elect(s)
		records = ch.appendRecord(records, s.Image)
	}
	return Decision{Records: records}
}

// absentAfter returns how long a fenced broker must be silent until the other replicas have fsynced
// the records that it has, with room for slow disks.
func (v *Liveness) absentAfter() time.Duration {
	return 3 * max(config.BackgroundSyncInterval, v.o.SyncInterval)
}

// MarkAbsent sets Broker.AbsentAt of a broker that is still fenced. It comes from Liveness.
type MarkAbsent struct {
	ID    kafka.BrokerID
	Epoch kafka.BrokerEpoch
}

// markAbsent appends the command for a fenced broker, if it is due. Only the silence that this
// controller has witnessed counts: before that, the whole cluster may have been down. The two
// leases are the time to fence this broker, and to fence a leader that has crashed since.
func (v *Liveness) markAbsent(commands []any, now time.Time, img *metadata.Image, b *metadata.Broker) []any {
	p := v.brokers[b.ID]
	wait := v.absentAfter() + 2*v.o.Lease
	if b.AbsentAt != 0 || !img.Has(compat.LogReports) || now.Sub(p.heardAt) < wait || now.Sub(p.markedAt) < wait {
		return commands
	}
	p.markedAt = now
	return append(commands, MarkAbsent{ID: b.ID, Epoch: b.Epoch})
}

func (s State) markAbsent(c MarkAbsent) Decision {
	b := s.Image.Broker(c.ID)
	if b == nil || b.Epoch != c.Epoch || !b.Fenced || b.AbsentAt != 0 {
		return Decision{}
	}
	return Decision{Records: []*pb.Record{{
		Reason: fmt.Sprintf("broker %d is absent", c.ID),
		Kind:   &pb.Record_BrokerAbsent{BrokerAbsent: &pb.BrokerAbsent{Id: int32(c.ID)}},
	}}}
}
