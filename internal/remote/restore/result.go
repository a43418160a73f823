package restore

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
)

// Result describes a restore or a promotion.
type Result struct {
	Version   int    `json:"version"`
	Directory string `json:"directory"`
	Backup    int64  `json:"backup"` // the number of the backup
	Saved     int64  `json:"saved"`  // when the backup was written, in milliseconds since 1970
	Topics    int    `json:"topics"`
	Groups    int    `json:"groups"`  // the number of groups with restored offsets
	Records   int64  `json:"records"` // the number of offsets that the bucket holds
	Lost      []Lost `json:"lost"`
	// Missing are the lost records that the bucket once had. The others were never uploaded.
	Missing []Lost `json:"missing,omitempty"`
	// Doubtful are restored records that an election has, or may have, cut off.
	Doubtful []Lost `json:"doubtful,omitempty"`
	// Failed are the items that could not be restored.
	Failed   []string `json:"failed"`
	Finished int64    `json:"finished"` // milliseconds since 1970; 0 for a plan, or while the restore runs
	// Reported is the time of the oldest node report that Lost is based on, in milliseconds since
	// 1970. Later records may be lost without being listed. It is 0 if a node has left no report.
	Reported int64     `json:"reported,omitempty"`
	Empty    []string  `json:"empty,omitempty"`   // topics whose records were not in the bucket
	Dropped  []Dropped `json:"dropped,omitempty"` // sorted by group
	Skipped  []Objects `json:"skipped,omitempty"` // in the bucket, but not restored
	Notes    []string  `json:"notes,omitempty"`   // what an operator should check
	// MissingSettings and SettingNotes repeat the entries of Failed and Notes that compare the
	// nodes' settings. They are not stored.
	MissingSettings []string `json:"-"`
	SettingNotes    []string `json:"-"`
	// Aborted are the topics with committed transactions that were not published completely.
	Aborted []string `json:"aborted,omitempty"`
	// Ends are the ends of the tiered logs that the cluster has taken over; nil in a plan, and in
	// results written by releases before level 8.
	Ends []backup.Log `json:"ends,omitzero"`
	// Sparse is true if some of the counted offsets may have no record, because of transaction
	// markers, compaction, or the Gaps of an earlier restore.
	Sparse bool `json:"sparse,omitempty"`
	Gaps   bool `json:"gaps,omitempty"` // this restore or an earlier one has skipped offsets

	Hazards []Hazard `json:"-"` // only in a plan
}

// DamagedSuffix follows the key of an unreadable object, in the Notes of a plan and in the Failed
// of a result.
const DamagedSuffix = " is damaged: more records may be lost than are known"

// Lost describes records that the cluster had but the bucket lacks: the offsets From up to To.
type Lost struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from"`
	To        kafka.Offset `json:"to"`
	Reported  int64        `json:"reported"` // when the original leader reported To, in milliseconds since 1970
}

// Dropped lists the topics in which a group's offsets are not restored, because the topics' records
// are not in the bucket.
type Dropped struct {
	Group  backup.Text `json:"group"`
	Topics []string    `json:"topics"`
}

// target is the cluster that is restored.
type target struct {
	img    *metadata.Image
	static *config.Config // nil for the defaults
	// logs are the cluster's logs once they are complete; nil for a plan.
	logs map[kafka.TopicPartition]backup.Log
	// skipped and watched are those of the Outcome.
	skipped map[kafka.TopicPartition]history.Ranges
	watched map[kafka.TopicPartition]bool
	// kept and differing are those of a standby; see Copied.
	kept      KeptLogs
	differing map[kafka.TopicPartition]*backup.Log
}

// result returns the result of a restore, or of its dry run.
func (s *source) result(directory string, to target) *Result {
	r := &Result{Version: ownership.Version, Directory: directory, Backup: s.saved.Number, Saved: s.saved.Written, Lost: []Lost{}, Notes: slices.Concat(s.notes, s.damagedReports)}
	if to.logs != nil {
		r.Ends = []backup.Log{}
	}
	ends := map[place]kafka.Offset{} // the end of each partition whose records are restored
	missing := s.found.missingRanges()
	r.Gaps = s.gapped
	r.Sparse = s.gapped || s.saved.Transactions != ""
	for topic := range s.topics() {
		if to.logs != nil && s.img.HasTier(topic) && to.img.TopicByID(topic.ID) == nil {
			continue // the topic was not restored, so its objects stay in the bucket untouched
		}
		r.Topics++
		r.Sparse = r.Sparse || s.compacts(topic)
		before := r.Records
		last, kept := to.kept.LastOf(to.img.Topic(topic.Name))
		if kept {
			r.Notes = append(r.Notes, keptNote(topic.Name, last))
		}
		for p := range topic.Partitions.All() {
			if end := s.account(r, topic, p, to, missing[topic.TopicPartition(p.Index)]); s.img.HasTier(topic) || kept {
				ends[place{topic.ID.Hex(), p.Index}] = end
			}
		}
		if !topic.Tiered() && !s.img.Copies(topic) && r.Records == before && !kept {
			r.Empty = append(r.Empty, topic.Name)
		}
	}
	s.accountObjects(r, ends)
	s.accountNewer(r)
	s.accountGroups(r, ends)
	r.Notes = append(r.Notes, s.heldOffsets...)
	s.accountNodes(r)
	s.accountSettings(r, to)
	r.Notes = append(r.Notes, s.replicaNotes(to)...)
	r.Notes = append(r.Notes, s.restarts()...)
	r.Notes = append(r.Notes, s.earlyClients(to)...)
	if to.logs == nil && len(s.packs) > 0 && s.saved.Transactions != "" {
		s.forecastAborts(r)
	}
	slices.Sort(r.Empty)
	slices.SortStableFunc(r.Lost, compareLost)
	r.Missing = joined(r.Missing)
	return r
}

func compareLost(a, b Lost) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.From, b.From))
}

// account adds a partition's restored and lost records to r, and returns the partition's end.
// missing are the offsets of its segment objects that cannot be read.
func (s *source) account(
	r *Result, topic *metadata.Topic, p *metadata.Partition, to target, missing history.Ranges,
) kafka.Offset {
	id := topic.TopicPartition(p.Index)
	tier := s.img.TierOf(id)
	restored := to.log(id)
	plan := s.plan(id, cmp.Or(restored, to.differing[id]))
	l, written := s.reached(id, plan)
	first, end := min(l.Start, plan.End), plan.End
	gaps := s.gaps(id, missing, plan, max(tier.End, first), to)
	if restored != nil {
		tier, first, end = to.img.TierOf(id), restored.Start, restored.End
		r.addEnd(id, *restored, gaps)
	} else if own := to.kept[id]; own != nil {
		first, end = own.Start, max(end, own.End)
		gaps = gaps.Within(own.End, end)
	} else if own := to.differing[id]; own != nil {
		gaps = gaps.Within(own.End, end)
	}
	start := tier.Start
	if tier.Empty() {
		start = max(start, first)
	}
	if to.logs == nil { // the restore repeats later deletions
		start = max(start, min(plan.Start, end))
	}
	var unfilled metadata.OffsetRange // on the replaced cluster's disks, and neither here nor in the bucket
	if tier.Refills && to.logs != nil {
		unfilled = metadata.OffsetRange{Start: max(tier.LocalFrom(), l.Start), End: first}
	}
	if tier.Copy && to.logs != nil { // nobody reads the records that are only in the copy
		start = max(start, first)
	}
	r.Records += int64(max(0, end-start))
	r.Records -= int64(max(0, unfilled.End-max(unfilled.Start, start)))
	if !s.img.Uploads(topic) && end > tier.End && to.kept[id] == nil {
		r.noteLocal(topic.Name, p.Index, max(start, tier.End))
	}
	lost, missed := withReplaced(history.Ranges(nil).With(max(end, l.Start), l.End), plan, l.End, to)
	r.missAll(topic.Name, p.Index, s.uploadedPart(topic, p, plan, missed), written)
	for _, x := range plan.Doubtful.Within(start, end).Without(gaps) {
		r.doubt(Lost{topic.Name, p.Index, x.Start, x.End, written})
	}
	lost = lost.With(unfilled.Start, unfilled.End)
	if to.logs == nil {
		s.accountHazards(r, topic, p.Index, gaps.Within(start, end), lost)
	}
	for _, gap := range gaps.Within(start, end) {
		r.Gaps = true
		r.Records -= int64(gap.End - gap.Start)
		lost = lost.With(gap.Start, min(gap.End, l.End)) // beyond l.End are this cluster's abort markers
		missed = history.Ranges(nil).With(gap.Start, min(gap.End, l.End))
		if gap.End < end || gap.Start < tier.End {
			r.noteMissing(topic.Name, p.Index, gap, "the restored log has a gap there, and may have keys that these records deleted")
		} else { // those markers may have taken the offsets of the last seconds
			missed = s.uploadedPart(topic, p, plan, missed)
		}
		r.missAll(topic.Name, p.Index, missed, written)
	}
	if !tier.Copy {
		lost = r.accountHoles(topic.Name, p.Index, missing.Within(start, tier.End), lost, written)
	}
	for _, x := range lost {
		r.Lost = append(r.Lost, Lost{topic.Name, p.Index, x.Start, x.End, written})
	}
	return end
}

// log returns a log of the restored cluster; nil in a plan.
func (to target) log(id kafka.TopicPartition) *backup.Log {
	if own, ok := to.logs[id]; ok {
		return &own
	}
	return nil
}

func (r *Result) addEnd(id kafka.TopicPartition, l backup.Log, gaps history.Ranges) {
	l.Topic, l.Partition = id.Topic.Hex(), id.Partition
	for _, gap := range gaps {
		l.Gaps = append(l.Gaps, [2]kafka.Offset{gap.Start, gap.End})
	}
	if l.End > 0 {
		r.Ends = append(r.Ends, l)
	}
}

// withReplaced adds to a log's lost tail the newest leader's records up to end, if the log has
// others in their place. missed leaves them out in a promotion, where an operator has chosen that.
func withReplaced(tail history.Ranges, plan *history.Plan, end kafka.Offset, to target) (lost, missed history.Ranges) {
	if !plan.Differs || len(plan.Doubtful) == 0 {
		return tail, tail
	}
	lost = tail.With(plan.Doubtful[0].Start, end)
	if isStandby(to.img) {
		return lost, tail
	}
	return lost, lost
}

// accountHoles reports the unreadable segment objects of a tiered log, and adds them to lost.
func (r *Result) accountHoles(topic string, partition int32, holes, lost history.Ranges, written int64) history.Ranges {
	for _, hole := range holes {
		r.Records -= int64(hole.End - hole.Start)
		lost = lost.With(hole.Start, hole.End)
		r.miss(topic, partition, hole, written)
		r.noteMissing(topic, partition, hole,
			"consumers wait there until they arrive, or these records are deleted; see `chronik tier verify`")
	}
	return lost
}

func (r *Result) doubt(l Lost) {
	r.Doubtful = append(r.Doubtful, l)
	r.Notes = append(r.Notes, fmt.Sprintf("the records of %s/%d with the offsets %d to %d are doubtful: "+
		"the replaced cluster may have lost them, as in an unclean election. "+
		"They are kept, because they may be the last copy",
		l.Topic, l.Partition, l.From, l.To-1))
}

func (r *Result) noteLocal(topic string, partition int32, from kafka.Offset) {
	r.Notes = append(r.Notes, fmt.Sprintf("%s/%d does not upload its records: "+
		"those from offset %d on will be only on the disks of this cluster", topic, partition, from))
}

func (r *Result) noteMissing(topic string, partition int32, x metadata.OffsetRange, effect string) {
	r.Notes = append(r.Notes, fmt.Sprintf("the bucket lacks the objects of %s/%d with the offsets %d to %d, or they are damaged: %s",
		topic, partition, x.Start, x.End-1, effect))
}

// gaps returns the offsets that the restored log on the disks lacks. The offsets from packed on
// should be in packs. What the nodes have seen beats the forecast: an object may have arrived
// late, or be damaged where the survey has not looked.
func (s *source) gaps(
	id kafka.TopicPartition, missing history.Ranges, plan *history.Plan, packed kafka.Offset, to target,
) history.Ranges {
	if to.watched[id] {
		return to.skipped[id]
	}
	var gaps history.Ranges
	if s.img.TierOf(id).Copy {
		gaps = missing
	}
	if s.inPacks != nil {
		gaps = gaps.With(packed, plan.End).Without(plan.Records)
	}
	for _, x := range to.skipped[id] {
		gaps = gaps.With(x.Start, x.End)
	}
	return gaps
}

// accountObjects adds the skipped objects to r.
func (s *source) accountObjects(r *Result, ends map[place]kafka.Offset) {
	if s.found == nil {
		return
	}
	for _, o := range s.found.Skipped {
		o.Name = s.nameOf(o.Topic, o.Name)
		if o.From = max(o.From, ends[place{o.Topic, o.Partition}]); o.From >= o.To { // the records were restored from packs
			continue
		}
		if r.Skipped = append(r.Skipped, o); !o.Stale {
			r.lose(Lost{o.Name, o.Partition, o.From, o.To, s.saved.Written})
		}
		if o.Reason == skipGap || o.Reason == skipManifest {
			r.miss(o.Name, o.Partition, metadata.OffsetRange{Start: o.From, End: o.To}, s.saved.Written)
		}
	}
}

// lose adds a range of lost records to the result, and merges adjacent ranges.
func (r *Result) lose(l Lost) {
	for i := range r.Lost {
		if x := &r.Lost[i]; x.Topic == l.Topic && x.Partition == l.Partition && l.From <= x.To && x.From <= l.To {
			x.From, x.To = min(x.From, l.From), max(x.To, l.To)
			return
		}
	}
	r.Lost = append(r.Lost, l)
}

func (s *source) nameOf(id, name string) string {
	if topic := s.img.TopicByID(ownership.ParseTopicID(id)); topic != nil {
		return topic.Name
	}
	return nameOr(cmp.Or(name, s.known.names[id]), id)
}

// accountNewer lists as lost the records of partitions that are newer than the backup, and known
// only from the nodes' reports and published records (packs). A partition last reported before the
// backup was written is not newer, but deleted.
func (s *source) accountNewer(r *Result) {
	all := slices.Collect(maps.Keys(s.packs))
	for at := range s.known.logs {
		all = append(all, kafka.TopicPartition{Topic: ownership.ParseTopicID(at.topic), Partition: at.partition})
	}
	slices.SortFunc(all, kafka.TopicPartition.Compare)
	for _, id := range slices.Compact(all) {
		if s.img.Partition(id) != nil || s.img.WasDeleted(id.Topic) {
			continue
		}
		name := s.nameOf(id.Topic.Hex(), "")
		l, written := s.reached(id, &history.Plan{})
		if written >= s.saved.Written && l.End > l.Start && name != kafka.OffsetsTopic && name != kafka.TransactionStateTopic {
			r.lose(Lost{name, id.Partition, l.Start, l.End, written})
		}
	}
}

// accountGroups counts the restored groups, and lists the offsets that are dropped.
func (s *source) accountGroups(r *Result, ends map[place]kafka.Offset) {
	for _, id := range slices.Sorted(maps.Keys(s.known.offsets)) {
		var dropped []string
		for _, o := range s.offsetsOf(id) {
			restored := false
			if topic := s.img.Topic(o.Topic); topic != nil {
				_, restored = ends[place{topic.ID.Hex(), o.Partition}]
			}
			if !restored {
				dropped = append(dropped, o.Topic)
			}
		}
		if len(dropped) < len(s.offsetsOf(id)) {
			r.Groups++
		}
		if slices.Sort(dropped); len(dropped) > 0 {
			r.Dropped = append(r.Dropped, Dropped{id, slices.Compact(dropped)})
		}
	}
}

// accountNodes sets the time up to which the nodes have reported their logs and groups.
func (s *source) accountNodes(r *Result) {
	var live []int64
	complete := true
	for b := range s.img.Brokers() {
		switch written, ok := s.reporters[b.ID]; {
		case b.Fenced: // other nodes lead its partitions
			r.Reported = max(r.Reported, written)
		case ok:
			live = append(live, written)
		default:
			complete = false
			r.Notes = append(r.Notes, fmt.Sprintf("node %d of the lost cluster has left no report: "+
				"the ends of its logs and the offsets of its groups may be unknown", b.ID))
		}
	}
	switch {
	case !complete:
		r.Reported = 0
	case len(live) > 0:
		r.Reported = slices.Min(live)
	}
}

// usualReplicas returns the number of replicas that a new topic gets.
func (to target) usualReplicas() int {
	n := to.img.DefaultReplicationFactor()
	if to.static != nil && to.static.DefaultReplicationFactor > 0 {
		n = to.static.DefaultReplicationFactor
	}
	return min(int(n), to.img.BrokerCount())
}

// replicas returns how many replicas a restored topic gets. That is as many as it had. It gets the
// default number instead if the old cluster was too small for the default, or if the old number is
// not known.
func (s *source) replicas(topic *metadata.Topic, to target) int {
	n := topic.Partitions.At(0).ReplicationFactor()
	if usual := to.usualReplicas(); n == 0 || s.img.BrokerCount() < usual {
		n = max(n, usual)
	}
	return min(n, to.img.BrokerCount())
}

// replicaNotes returns warnings about topics that have a single replica, or a different number of
// replicas than before.
func (s *source) replicaNotes(to target) (notes []string) {
	var more, fewer, single []string
	for topic := range s.topics() {
		had, has := topic.Partitions.At(0).ReplicationFactor(), s.replicas(topic, to)
		if here := to.img.Topic(topic.Name); here != nil {
			has = here.Partitions.At(0).ReplicationFactor()
		}
		switch {
		case has == 1 && to.img.BrokerCount() > 1:
			single = append(single, topic.Name)
		case has < had:
			fewer = append(fewer, topic.Name)
		case has > had && had > 0:
			more = append(more, topic.Name)
		}
	}
	note := func(topics []string, format string, args ...any) {
		if slices.Sort(topics); len(topics) > 0 {
			notes = append(notes, fmt.Sprintf(format, args...)+": "+strings.Join(topics, ", "))
		}
	}
	nodes := to.img.BrokerCount()
	note(single, "topics with one replica, although this cluster has %d nodes (`chronik topic alter TOPIC --replicas %d` adds more)", nodes, min(nodes, 3))
	note(fewer, "topics with fewer replicas than before (`chronik topic alter TOPIC --replicas N` adds more, once there are enough nodes)")
	note(more, "topics with more replicas than before, because this cluster has more nodes")
	return notes
}
