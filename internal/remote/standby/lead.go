package standby

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/restore"
)

// leader runs on the controller's node: it copies the metadata and the offsets of groups, and
// promotes the cluster. Its state can be lost at any time.
type leader struct {
	s       *Service
	from    *restore.Follower // nil while this node does not control a cluster that follows another
	refused string            // why the last promotion was refused
	failed  []string          // items that could not be copied
	listed  bool              // the packs for the promotion are chosen; see restore.FinalPacks
	final   bool              // the groups' offsets are those of the promotion's backup.Cut
	// While records that the followed cluster has lost are being discarded (metadata.DiscardsKey),
	// same is the time since which all logs have matched the followed cluster's. It is zero while a
	// log differs.
	same    time.Time
	asked   time.Time // when the promotion was requested; zero if it was not
	renewed time.Time // when the offsets of all groups were last committed
	// recalled is true once from knows all groups that were copied before; see recallGroups.
	recalled bool
	arrived  arrival   // the records that the next call of release may release
	reported time.Time // when all nodes of the followed cluster last had reports

	groupsUntil int64 // the result of from.GroupsUntil in the last poll
}

func (l *leader) poll(ctx context.Context, img *metadata.Image) error {
	s := l.s
	directory := img.Follows()
	if directory == "" || s.o.Store.Controller() != s.o.NodeID {
		l.from, l.recalled, l.arrived, l.reported = nil, false, arrival{}, time.Time{}
		l.publish(nil)
		s.setReleased(nil)
		return nil
	}
	if l.from == nil || l.from.Directory() != directory {
		l.from, l.listed, l.refused = restore.NewFollower(s.o.Store, &s.tally, directory), false, ""
		l.from.Keeps, l.from.Static, l.from.Clock = keeps(s.o.Store, s.o.Static), s.o.Static, s.o.Clock
	}
	l.from.Cut, l.final = s.currentCut()
	read := s.o.Clock.Now()
	if err := l.read(ctx); err != nil {
		return err
	}
	failed, err := l.from.Copy(ctx)
	if !slices.Equal(failed, l.failed) {
		if l.failed = failed; len(failed) > 0 {
			s.o.Logger.Warn("cannot copy everything from the other cluster", "failed", strings.Join(failed, "; "))
		}
	}
	if err != nil {
		return err
	}
	if img = s.o.Store.Image(); img.Promotes() == "" {
		l.asked = time.Time{}
	} else if l.asked.IsZero() {
		l.asked = s.o.Clock.Now()
	}
	nodes, problems := s.nodes(ctx, img)
	status := l.status(img, nodes)
	status.Problems = slices.Concat(status.Problems, failed, problems, l.from.Damaged())
	status.Problems = append(status.Problems, l.unreleased()...)
	if l.refused != "" {
		status.Problems = append(status.Problems, l.refused)
	}
	status.MissingSettings = l.from.MissingSettings()
	status.AboveLevel, status.NeededLevel = l.from.AboveLevel()
	status.Progress = progress(img, nodes, status.Behind)
	l.publish(status)
	l.recallGroups(ctx, img, nodes)
	if err := l.groups(ctx, nodes); err != nil {
		return err
	}
	l.release(img, leaders(nodes), read)
	if err := l.erased(ctx, img, nodes); err != nil {
		return err
	}
	if err := l.discarded(ctx, img, status, problems); err != nil || img.Promotes() == "" {
		return err
	}
	return l.promote(ctx, img, nodes)
}

// slowRead is the time after which the status shows the progress of leader.read.
const slowRead = time.Second

// read reads the followed cluster's backups. Once in a promotion, it also lists all objects.
func (l *leader) read(ctx context.Context) error {
	setReading := func(since time.Time) {
		l.s.mu.Lock()
		defer l.s.mu.Unlock()
		l.s.mu.reading = since
	}
	l.s.tally.Reset()
	setReading(l.s.o.Clock.Now())
	defer setReading(time.Time{})
	return l.from.Read(ctx)
}

// progress returns Status.Progress while the nodes append the records.
func progress(img *metadata.Image, nodes []*NodeStatus, behindBytes int64) string {
	if img.Promotes() == "" {
		return ""
	}
	all := len(mirrored(img))
	text := fmt.Sprintf("loading records: %d of %s complete", all-len(incomplete(img, nodes)), human.Count(all, "partition"))
	if behindBytes > 0 {
		text += fmt.Sprintf(", %s left", human.Size(behindBytes))
	}
	return text
}

// sameFor is how long all logs must match the followed cluster's before the discarding of diverged
// records (metadata.DiscardsKey) ends.
const sameFor = 10 * time.Second

// discarded clears metadata.DiscardsKey once all logs match the followed cluster's again.
func (l *leader) discarded(ctx context.Context, img *metadata.Image, status *Status, problems []string) error {
	now := l.s.o.Clock.Now()
	switch {
	case !img.Discards() || len(problems) > 0 || slices.ContainsFunc(status.Behinds, func(b Behind) bool { return b.Differs }):
		l.same = time.Time{}
		return nil
	case l.same.IsZero():
		l.same = now
	}
	if now.Sub(l.same) < sameFor {
		return nil
	}
	return l.s.o.Store.SetConfig(ctx, metadata.SetConfig{Resource: metadata.Resource{Type: metadata.BrokerResource},
		Values: map[string]*string{metadata.DiscardsKey: nil},
		Reason: "the records are discarded"}, false)
}

func (l *leader) publish(status *Status) {
	l.s.mu.Lock()
	defer l.s.mu.Unlock()
	l.s.mu.status = status
}

// renewEvery is the interval at which the offsets of unchanged groups are copied again. An earlier
// copy may have been skipped because the group had members here, and copied offsets would otherwise
// expire.
const renewEvery = 10 * time.Minute

// repeatGroups makes the next poll copy all groups again.
func (l *leader) repeatGroups() {
	l.from.Repeat()
	l.renewed, l.recalled = l.s.o.Clock.Now(), false
}

// followedGroups is the result of Groups.Followed.
type followedGroups struct {
	Groups []backup.Text `json:"groups"`
	Shards int           `json:"shards"`
}

// recallGroups asks the coordinators which groups are copies, until all have answered. The followed
// cluster may have deleted some while no node was watching.
func (l *leader) recallGroups(ctx context.Context, img *metadata.Image, nodes []*NodeStatus) {
	if l.s.o.Clock.Now().Sub(l.renewed) > renewEvery {
		l.repeatGroups()
	}
	topic := img.Topic(kafka.OffsetsTopic)
	if l.recalled || topic == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, copiedWait)
	defer cancel()
	shards := 0
	for _, n := range nodes {
		if found, err := ask[followedGroups](ctx, l.s, n.Node, askFollowed); err == nil {
			shards += found.Shards
			for _, id := range found.Groups {
				l.from.Recall(id)
			}
		}
	}
	l.recalled = shards == topic.Partitions.Len()
}

// groups commits the copied offsets of those groups whose offsets have changed.
func (l *leader) groups(ctx context.Context, nodes []*NodeStatus) error {
	led := leaders(nodes)
	end := func(id kafka.TopicPartition) (kafka.Offset, bool) { p, ok := led[id]; return p.HighWatermark, ok }
	groups := l.from.Groups(end)
	done, err := commitGroups(ctx, l.s.o.Groups, groups)
	for i, g := range groups {
		if !done[i] {
			l.from.Forget(g.ID)
		}
	}
	return err
}

// leaders returns each partition's state as reported in the highest leader epoch. A former leader
// may still report the result of its last poll.
func leaders(nodes []*NodeStatus) map[kafka.TopicPartition]Partition {
	led := map[kafka.TopicPartition]Partition{}
	for _, n := range nodes {
		for _, p := range n.Partitions {
			if known, ok := led[p.ID]; !ok || p.LeaderEpoch > known.LeaderEpoch {
				led[p.ID] = p
			}
		}
	}
	return led
}

// status compares all partitions with those of the followed cluster.
func (l *leader) status(img *metadata.Image, nodes []*NodeStatus) *Status {
	entry := l.from.Entry()
	status := &Status{Follows: img.Follows(), Cluster: entry.Owner(), Saved: l.from.Saved().Written,
		Updated: l.s.o.Clock.Now().UnixMilli(), Promotes: img.Promotes(), Problems: []string{},
		Behinds: []Behind{}}
	status.Applied, status.Published = appliedBy(nodes)
	status.Unread = unread(nodes)
	status.Stalled = slices.ContainsFunc(nodes, func(n *NodeStatus) bool { return !n.Current })
	for _, n := range nodes {
		if status.Behind += n.Behind; n.Gap != "" && len(status.Problems) == 0 {
			status.Problems = append(status.Problems, n.Gap)
		}
	}
	led, kept := leaders(nodes), keptLogs(nodes)
	for topic := range img.Topics() {
		if !img.Mirrors(topic) {
			continue
		}
		if last, ok := kept.LastOf(topic); ok {
			status.Kept = append(status.Kept, KeptTopic{Topic: topic.Name, Last: last})
		}
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			here, ok := led[id]
			b := Behind{
				Topic: topic.Name, Partition: p.Index, End: here.End, Known: here.Known,
				Reported: status.Applied, Waits: here.Waits, Differs: here.Differs, Unaccepted: here.Unaccepted,
				Unfilled: here.Unfilled,
			}
			if p.Leader == kafka.NoLeader {
				b.Waits = "no node leads the partition here"
			} else if !ok {
				b.Waits = fmt.Sprintf("node %d has begun to lead the partition", p.Leader)
			}
			there := l.from.Image().Topic(topic.Name)
			if there != nil {
				id.Topic = there.ID
			}
			published := status.Published && img.Uploads(topic)
			if b.Waits == "" && published && mayDiffer(here, l.from.Image().Partition(id)) {
				b.Waits = "an election in the followed cluster may have lost records that this one has; " +
					"the new leader has not published its log yet"
			}
			log, written, reported := l.from.Log(id)
			replaced := here.Published != nil && *here.Published > log.LeaderEpoch // it may have lost records since
			if reported && !replaced && log.End > b.Known {
				b.Known, b.Reported = log.End, written
			}
			if reported && img.Withdrawn(topic) && p.Tier != nil && p.Tier.Refills { // as after an erasure
				b.Unfilled = max(0, min(here.LocalStart, log.End)-log.Start)
			}
			if there != nil && !there.Tiered() && !l.from.Image().Copies(there) && b.Missing() > 0 {
				b.Waits = "the topic has no remote storage and no backup: its records are not copied"
			}
			status.Behinds = append(status.Behinds, b)
		}
	}
	return status
}

// mayDiffer reports whether a log has records that an election may have cut off, and no pack says
// yet whether it has. theirs may be nil.
func mayDiffer(here Partition, theirs *metadata.Partition) bool {
	return theirs != nil && here.Published != nil && theirs.LastLoss() > *here.Published && here.End > theirs.LostFrom()
}

// mirrored returns the partitions whose records come from the followed cluster, with their local
// leader epochs.
func mirrored(img *metadata.Image) map[kafka.TopicPartition]kafka.LeaderEpoch {
	all := map[kafka.TopicPartition]kafka.LeaderEpoch{}
	for topic := range img.Topics() {
		if img.Mirrors(topic) {
			for p := range topic.Partitions.All() {
				all[topic.TopicPartition(p.Index)] = p.LeaderEpoch
			}
		}
	}
	return all
}

// incomplete returns the partitions whose leaders still have something to do for the promotion.
func incomplete(img *metadata.Image, nodes []*NodeStatus) []kafka.TopicPartition {
	open := mirrored(img)
	for _, n := range nodes {
		for _, p := range n.Partitions {
			if epoch, ok := open[p.ID]; ok && epoch == p.LeaderEpoch && p.Complete {
				delete(open, p.ID)
			}
		}
	}
	return slices.SortedFunc(maps.Keys(open), kafka.TopicPartition.Compare)
}
