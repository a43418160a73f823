package restore

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
)

// Hazard is a loss that leaves a topic inconsistent, or takes back old commits. An operator must
// accept it before the restore (metadata.AcceptLossKey).
type Hazard struct {
	Topic     string
	Partition int32
	Why       string
	End       kafka.Offset // the offset after a gap; 0 for other hazards
}

// GapHazard says what harm the loss of the offsets in [from, to) can do to the remaining records;
// empty if none. Nothing shows what the lost records were, so transactions is true if the cluster
// has used any.
func GapHazard(from, to kafka.Offset, transactions, compacted bool) string {
	var effects []string
	if transactions {
		effects = append(effects, "transactions may be restored only in part")
	}
	if compacted {
		effects = append(effects, "deleted or overwritten values may come back")
	}
	if len(effects) == 0 {
		return ""
	}
	return fmt.Sprintf("the offsets %d to %d are lost, so %s", from, to-1, strings.Join(effects, ", and "))
}

func (s *source) compacts(topic *metadata.Topic) bool {
	const key = "log.cleanup.policy"
	return strings.Contains(cmp.Or(topic.Config["cleanup.policy"], s.img.Config(allBrokers)[key], s.saved.Settings[key]), "compact")
}

// accountHazards adds a partition's hazards to a plan. gaps are in the restored log, and tail is
// lost after its end.
func (s *source) accountHazards(r *Result, topic *metadata.Topic, index int32, gaps, tail history.Ranges) {
	note := func(why string) {
		if why != "" {
			r.Hazards = append(r.Hazards, Hazard{Topic: topic.Name, Partition: index, Why: why})
		}
	}
	for _, x := range gaps {
		if why := GapHazard(x.Start, x.End, s.saved.Transactions != "", s.compacts(topic)); why != "" {
			r.Hazards = append(r.Hazards, Hazard{Topic: topic.Name, Partition: index, Why: why, End: x.End})
		}
	}
	if s.inPacks == nil {
		return
	}
	id := topic.TopicPartition(index)
	if slices.Contains(s.inPacks.beyond, id) {
		note(BeyondCutHazard)
	} else {
		note(s.inPacks.inLogs[id])
	}
	if end := s.offline[id].End; len(tail) > 0 && tail[0].Start < end && s.img.HasTier(topic) {
		why := GapHazard(tail[0].Start, end, true, s.compacts(topic))
		r.Hazards = append(r.Hazards, Hazard{Topic: topic.Name, Partition: index, Why: why, End: end})
	} else if s.img.Uploads(topic) {
		note(s.tailHazard(topic, index, tail))
	}
	since, aborts := s.inPacks.uncut[id]
	switch cut := s.inPacks.cut; {
	case !aborts, !s.needsCut(), !s.img.Uploads(topic):
	case cut == nil:
		note("committed transactions will be aborted, because the bucket has no usable list of complete transactions (cut)")
	case s.lastSeen()-since > cutUsual.Milliseconds() && s.transactsAfter(cut):
		note("transactions that were committed after " + time.UnixMilli(cut.Began).UTC().Format(time.RFC3339) + " will be aborted")
	}
}

// needsCut reports whether only a cut can commit the transactions in packs. The nodes' reports say
// so, but a slow copy of a bucket lacks them together with the cuts.
func (s *source) needsCut() bool {
	if len(s.reporters) == 0 {
		return s.saved.Transactions != "" && s.img.Has(compat.Cuts)
	}
	return !s.uncut
}

// tailHazard says what harm a loss after the restored log's end can do; empty if none. That is
// usually the last seconds, of which the cut has no transaction. If all packs of a node are gone,
// it may be an hour. Their absence alone proves nothing, because those of an idle node are deleted.
func (s *source) tailHazard(topic *metadata.Topic, index int32, tail history.Ranges) string {
	p := s.inPacks
	leader := topic.Partitions.At(index).Leader
	packless := p.newest[leader] == 0
	if leader == kafka.NoLeader {
		packless = len(s.packs.Current(topic.TopicPartition(index))) == 0
	}
	if len(tail) > 0 {
		splits := s.needsCut() && (packless || p.lacksNode())
		revives := packless && tail[0].Start > 0 && s.compacts(topic)
		return GapHazard(tail[0].Start, tail[0].End, splits, revives)
	}
	if packless && s.needsCut() && p.cut != nil && p.cut.Packs[leader] > s.reporters[leader] { // no report can show the tail
		return fmt.Sprintf("the newest records of node %d are lost, so transactions may be restored only in part", leader)
	}
	return ""
}

// cutUsual is how long a published commit may have waited for a cut when its cluster was lost. Its
// abort is then part of the usual loss of the last seconds.
const cutUsual = time.Minute

// lastSeen returns the time of the cluster's last pack or report.
func (s *source) lastSeen() int64 {
	times := slices.AppendSeq([]int64{0}, maps.Values(s.reporters))
	return slices.Max(slices.AppendSeq(times, maps.Values(s.inPacks.newest)))
}

// noteCommits notes an entry's commit markers if its pack is newer than the cut. A standby
// cannot abort those below copied, the end of its log.
func (p *packSurvey) noteCommits(o format.PackObject, e *format.PackEntry, copied kafka.Offset) {
	if p.cut != nil && o.Time <= max(p.cut.Began, p.cut.Packs[o.Node]) {
		return
	}
	if slices.ContainsFunc(e.Markers, func(m format.PackMarker) bool { return m.Commit && m.Offset >= copied }) {
		p.uncut[e.Partition] = min(cmp.Or(p.uncut[e.Partition], o.Time), o.Time)
	}
}

// lacksNode reports whether all packs of a node are gone, although transactions may need them.
func (p *packSurvey) lacksNode() bool {
	if p.cut == nil {
		return len(p.newest) == 0
	}
	for node := range p.cut.Packs {
		if p.newest[node] == 0 {
			return true
		}
	}
	return false
}
