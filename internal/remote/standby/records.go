package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
	"chronik/internal/remote/recall"
	"chronik/internal/remote/restore"
)

const (
	// readBytes is about how many bytes of records are read from packs (format.Pack) at once.
	readBytes = 32 << 20
	// appendWait is how long a node waits for its followers after it has appended the records of a
	// pack (format.Pack).
	appendWait = 10 * time.Second
	// restartAfter is how long a partition waits for a missing pack with its next records, which
	// may still arrive in a replicated bucket. After that, it continues at the end of the followed
	// cluster's uploaded segments.
	restartAfter = 10 * time.Second
	// missingFor is how long a promotion waits for missing packs and objects.
	missingFor = time.Minute
)

// reader appends records of the followed cluster to the partitions that this node leads. Its state
// can be lost at any time.
type reader struct {
	s        *Service
	source   string                                 // the cluster whose packs are read
	objects  []format.PackObject                    // the packs to apply, as of the last listing
	noPacks  bool                                   // the last listing was empty
	packs    map[string]*format.Pack                // by key: packs that may be needed again
	damaged  map[string]bool                        // keys of packs that cannot be read
	lost     []string                               // keys of damaged objects, for the result of a promotion
	wrong    map[string]int                         // corrupt reads of each object; see isDamaged
	applied  map[kafka.BrokerID]int64               // see NodeStatus.Applied
	own      ownership.Record                       // who owned the directory when that was last read
	gap      gap                                    // the missing records that keep applied from advancing
	waiting  map[kafka.TopicPartition]time.Time     // for each log, since when its next records have been missing
	late     map[kafka.TopicPartition]time.Time     // since when a promotion has waited for the missing records
	broken   map[kafka.TopicPartition]*brokenLog    // logs that cannot continue
	compared map[kafka.TopicPartition]comparedEnd   // log ends that compareEnds has already verified
	decided  *decisions                             // decides which transactions may commit
	held     map[kafka.TopicPartition]record.Marker // logs that wait for the other partitions of a transaction
	loads    map[kafka.TopicPartition]*load         // the progress of each log that ends before its copy in the bucket
	final    bool                                   // no more packs come: this cluster owns the directory
	aborted  map[string]bool                        // topics in which this node has turned a commit into an abort
	partial  map[string]bool                        // topics whose transactions may be committed only in part
	chosen   *restore.FinalPacks                    // the packs that the promotion uses; nil until they are read
	tiered   bool                                   // learnTiered has run for the final packs
	losses   losses

	// See plan.go.
	packed   history.Packs
	surveys  bool // the promotion needs all packs
	surveyed bool // packed has them
	outdated bool // packed has records that have turned out to be lost

	kept  restore.KeptLogs              // as of the last poll; see kept.go
	halts map[kafka.TopicPartition]halt // the logs that wait; see stuck.go

	// marked has the logs that must be copied again (refill.go), each with ownership.Record.Saved
	// as of the first poll that found it so. That time is after the end of its tiered storage.
	marked map[kafka.TopicPartition]int64

	startsChecked map[kafka.TopicPartition]kafka.EpochOffset // what checkStarts has already verified

	stored *backup.Cut // the one in the data directory; see cut_file.go
	warned clock.LogLimit[struct{}]

	cached int // the memory of packs, in bytes
	// overflows is true if the indexes behind the held logs do not fit into the cache. They are
	// then not read in each poll only to count the backlog.
	overflows bool
}

// brokenLog is a log that differs from the followed cluster's log.
type brokenLog struct {
	epoch kafka.LeaderEpoch // the leader epoch in which the difference was found
	err   error
	// byLineage is true if a plan has found it. That of a promotion may yet continue the log.
	byLineage bool
}

// led is a mirrored partition that this node leads.
type led struct {
	*replica.Partition
	epoch kafka.LeaderEpoch
	claim format.PackEnd // the partition's end according to the newest packs; zero if there is none
	found bool           // the packs have the next records of the log
	ahead bool           // the log's next records are in uploaded segments (the tier)
	done  bool           // nothing is left to do for the promotion
	waits string

	uploaded   history.Lineage    // of the copy that is being loaded
	lineage    history.Lineage    // of the log, once it is done
	claimed    int64              // when the pack with claim was written, in milliseconds since 1970
	unreadable *recall.Unreadable // why the log's copy could not be loaded further; or nil
	unaccepted bool               // see Partition.Unaccepted
	withdrawn  bool               // see kept.go
	unchecked  bool               // this poll must not append; see reused.go and refill.go
}

func (p *led) feed() replica.Feed { return p.Feed(p.epoch) }

func (p *led) behind() bool { return p.claim.End > p.LogEnd() }

// reset forgets the followed cluster.
func (r *reader) reset() {
	r.final, r.tiered, r.chosen, r.aborted = false, false, nil, map[string]bool{}
	r.source, r.packs, r.damaged, r.lost = "", map[string]*format.Pack{}, map[string]bool{}, nil
	r.wrong, r.compared, r.gap, r.noPacks = nil, nil, gap{}, false
	r.applied, r.broken = map[kafka.BrokerID]int64{}, map[kafka.TopicPartition]*brokenLog{}
	r.waiting, r.late = map[kafka.TopicPartition]time.Time{}, map[kafka.TopicPartition]time.Time{}
	r.decided, r.held = newDecisions(), map[kafka.TopicPartition]record.Marker{}
	r.partial, r.loads = map[string]bool{}, nil
	r.startsChecked, r.marked = nil, nil
	r.losses = newLosses()
	r.surveys, r.outdated = false, true
	r.cached = 0
	r.s.setCut(nil, false)
}

func (r *reader) poll(ctx context.Context, img *metadata.Image) error {
	if img.Follows() == "" {
		r.reset()
		r.storeCut()
		r.publish(nil, 0, nil)
		return nil
	}
	objects, err := r.list(ctx, img)
	if errors.Is(err, restore.ErrNotListed) {
		return nil
	}
	if err != nil {
		r.publish(nil, 0, err)
		return err
	}
	r.objects, r.noPacks = objects, len(objects) == 0
	isOwn := func(o format.PackObject) bool { return r.chosen.Owner(o.Cluster) == nil }
	if i := slices.IndexFunc(objects, isOwn); i >= 0 {
		r.decided.cluster = record.ClusterSum(objects[i].Cluster)
	}
	r.s.setCut(r.decided.cut, r.final)
	r.storeCut()
	all := r.led(img)
	var newest map[kafka.BrokerID]*format.Pack
	if err = r.survey(ctx, img); err == nil {
		newest, err = r.claims(ctx, img, objects, all)
	}
	var behind int64
	if err == nil {
		err = r.decided.learn(ctx, r, img)
	}
	if err == nil {
		err = r.learnTiered(ctx)
	}
	if err == nil && !r.final {
		err = r.checkStarts(ctx, all)
	}
	if err == nil {
		err = r.refill(ctx, img, all)
	}
	loaded := false
	if err == nil {
		loaded, err = r.load(ctx, img, all)
		r.learnCopied(img, all)
	}
	if err == nil {
		behind, err = r.apply(ctx, objects, all)
	}
	if err == nil {
		err = r.compareEnds(ctx, all)
	}
	if err == nil {
		err = r.restart(ctx, img, all)
	}
	if err == nil {
		err = r.discard(ctx, img, all)
	}
	if err == nil {
		err = r.erase(ctx, img, all)
	}
	if err == nil && r.final {
		err = r.complete(ctx, objects, all)
	}
	r.noteApplied(img, newest, all)
	r.publish(all, behind+r.unloaded(), err)
	if err == nil && loaded {
		return errAgain
	}
	return err
}

// list returns the followed cluster's packs (objects with its newest records) to apply, in the
// order of their times, and sets r.final.
func (r *reader) list(ctx context.Context, img *metadata.Image) (objects []format.PackObject, err error) {
	directory := img.Follows()
	if img.Promotes() != "" || r.source == "" {
		own, err := r.owner(ctx, img)
		switch {
		case err != nil:
			return nil, err
		case own.Owner == img.ClusterID() && img.Promotes() != "":
			r.final = true
		case own.Owner != own.Source:
			return nil, fmt.Errorf("cluster %s is about to replace cluster %s in the bucket", own.Owner, own.Source)
		}
		if r.source != own.Source {
			r.source, r.decided.named = own.Source, false
			if !r.decided.cut.WrittenBy(r.source) {
				r.decided.cut = nil
			}
			clear(r.decided.last)
		}
	}
	var cut *backup.Cut
	if r.final {
		objects, cut, err = r.listFinal(ctx, img)
	} else {
		objects, cut, err = r.listSource(ctx, directory)
	}
	objects = slices.DeleteFunc(objects, func(o format.PackObject) bool { return r.damaged[o.Key] })
	if err != nil {
		return nil, err
	}
	if !r.final { // packs and cuts count if their writer still owned the directory after the listing
		own, err := r.owner(ctx, img)
		if err != nil {
			return nil, err
		}
		if own.Owner != r.source {
			r.source = ""
			return nil, errAgain
		}
	}
	r.decided.cut = cut
	return objects, nil
}

// listSource returns the packs and the newest usable cut (backup.Cut) of the followed cluster.
func (r *reader) listSource(ctx context.Context, directory string) ([]format.PackObject, *backup.Cut, error) {
	all, err := restore.ListPublished(ctx, r.s.o.Bucket, directory, r.source)
	if err != nil {
		return nil, nil, err
	}
	cut, _, err := all.NewestCut(ctx, r.s.o.Bucket, r.decided.cut, r.s.o.Clock.Now())
	return all.Packs, cut, err
}

// listFinal returns the packs and the cut (backup.Cut) that the promotion uses.
func (r *reader) listFinal(ctx context.Context, img *metadata.Image) ([]format.PackObject, *backup.Cut, error) {
	if r.chosen == nil {
		chosen, err := restore.ReadFinal(ctx, r.s.o.Bucket, img.Follows(), img.ClusterID())
		if err == nil {
			// The controller copied the last uploaded ranges to the metadata before it chose the
			// packs, so catch up with those.
			err = r.s.o.Store.Barrier(ctx)
		}
		if err != nil {
			return nil, nil, err
		}
		r.chosen, r.lost = chosen, append(r.lost, chosen.Damaged...)
		r.outdated = true
		maps.DeleteFunc(r.broken, func(_ kafka.TopicPartition, b *brokenLog) bool { return b.byLineage })
		r.losses.offline = chosen.Cut.OfflineLogs()
		for _, topic := range chosen.Beyond {
			r.noteBeyondCut(topic)
		}
		return nil, nil, errAgain
	}
	if in := r.chosen.Inherited; in != nil {
		r.own.Transactions = ownership.ParseTopicID(in.Transactions)
		r.decided.log = r.own.Transactions
	}
	return r.chosen.AllObjects(), r.chosen.Cut, nil
}

// owner reads who owns the directory, and whether the packs include __transaction_state.
func (r *reader) owner(ctx context.Context, img *metadata.Image) (ownership.Record, error) {
	own, err := ownership.Read(ctx, r.s.o.Bucket, img.Follows())
	if err != nil {
		return own, err
	}
	r.own = own
	r.decided.log = own.Transactions
	return own, nil
}

func (r *reader) led(img *metadata.Image) map[kafka.TopicPartition]*led {
	all := map[kafka.TopicPartition]*led{}
	for _, p := range r.s.o.Replicas.Partitions() {
		if _, epoch, leads := p.Leader(); leads && p.Source() == Source {
			all[p.ID()] = &led{Partition: p, epoch: epoch, withdrawn: img.Withdrawn(img.TopicByID(p.ID().Topic))}
			if !r.final || p.LogEnd() == p.LocalStart() {
				r.losses.watched[p.ID()] = true
			}
		}
	}
	return all
}

func (r *reader) publish(all map[kafka.TopicPartition]*led, behind int64, err error) {
	n := NodeStatus{Node: r.s.o.NodeID, NoPacks: r.noPacks, Behind: behind, Applied: map[kafka.BrokerID]int64{}, Partitions: []Partition{}}
	maps.Copy(n.Applied, r.applied)
	n.rule = r.searchRule()
	n.Current = err == nil && r.current()
	if err != nil && !again(err) {
		n.Error = err.Error()
	}
	if r.gap.text != "" && r.s.o.Clock.Now().Sub(r.gap.since) >= max(gapAfter, 3*time.Duration(r.s.every.Load())) {
		n.Gap = r.gap.text
	}
	if r.final {
		n.Skipped = r.losses.list()
		n.BeyondCut = slices.Sorted(maps.Keys(r.losses.beyondCut))
		n.Marked = r.markedTopics(all)
		n.Damaged, n.Aborted = slices.Clone(r.lost), r.abortedTopics()
		if n.Partial = slices.Sorted(maps.Keys(r.partial)); r.decided.states || r.decided.cut != nil {
			n.Decided = new(r.decided.complete(r.publishedUntil(r.s.o.Store.Image())))
			if cut := r.decided.cut; cut != nil && r.decided.settledUntil() >= r.decided.least {
				*n.Decided = max(*n.Decided, cut.RecordsUntil()-clocksMax.Milliseconds()) // an idle node writes no packs, but takes part in cuts
			}
		}
	}
	kept := restore.KeptLogs{}
	for id, p := range all {
		row := Partition{Topic: id.Topic[:], Index: id.Partition, LeaderEpoch: p.epoch,
			End: p.LogEnd(), HighWatermark: p.HighWatermark(), Known: p.claim.HighWatermark,
			Complete: p.done, Watched: r.final && r.losses.watched[id], Unaccepted: p.unaccepted,
			Lineage: p.lineage, Published: new(p.claim.LeaderEpoch)}
		row.Waits, row.Differs = r.waitOf(p)
		if row.Differs {
			row.Lineage = r.lineage(p)
		}
		row.Unfilled = r.unfilled(p)
		if r.usable(p) {
			row.Start, row.LocalStart = min(p.claim.LogStart, row.HighWatermark), p.LocalStart()
		}
		if row.Kept = r.keptLog(p); row.Kept != nil {
			kept[id] = row.Kept
		}
		n.Partitions = append(n.Partitions, row)
	}
	r.kept = kept
	n.stuck = r.findStuck(all)
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	r.s.mu.node = n
}

func (r *reader) publishBehind(bytes int64) {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	r.s.mu.node.Behind = bytes
}

// restart lets partitions continue at the end of the followed cluster's uploaded segments (the
// tier) if no pack has their next records. To do so, a partition begins a new leader epoch.
func (r *reader) restart(ctx context.Context, img *metadata.Image, all map[kafka.TopicPartition]*led) error {
	now := r.s.o.Clock.Now()
	for id, p := range all {
		if p.unchecked {
			continue
		}
		if !p.behind() {
			p.found = false // the log has caught up with the records that were found in packs
		}
		p.ahead = img.TierOf(id).End > p.LogEnd() && r.usable(p)
		if p.ahead && img.TierOf(id).Copy { // the log is loaded from its copy in the bucket instead; see load.go
			continue
		}
		_, holds := r.held[id]
		// Do not skip to the tier's end while packs are being published and the log is not behind
		// them: new packs will continue where the last ones ended.
		if !p.ahead || !r.final && p.claim.End > 0 && (holds || !p.behind()) {
			delete(r.waiting, id)
			if p.behind() && p.waits == "" && !holds && r.usable(p) {
				p.waits = "the next records are not in the bucket yet"
			}
			continue
		}
		if since, ok := r.waiting[id]; p.found && (!ok || now.Sub(since) < restartAfter) {
			if !ok {
				r.waiting[id] = now
			}
			p.waits = "a pack with the next records is missing; it may still arrive"
			continue
		}
		delete(r.waiting, id)
		err := r.s.o.Store.MirrorPartitions(ctx, metadata.MirrorPartitions{Topic: id.Topic, Reason: "continue at the end of the tier",
			Partitions: []metadata.MirrorPartition{{Index: id.Partition, LeaderEpoch: p.epoch + 1}}})
		if err != nil && !errors.Is(err, kafka.ErrUnknownTopicID) {
			return err
		}
	}
	for id, p := range all { // apply DeleteRecords and retention to the records that are not in the tier
		start := p.claim.LogStart
		if tier := img.TierOf(id); tier.Copy {
			start = max(start, tier.Start)
		}
		// Delete no further than the tier's end. No upload could continue a tier that is followed
		// by a gap.
		if t := p.Tier(); !t.Empty() {
			start = min(start, t.End)
		}
		if start > p.LocalStart() && r.usable(p) {
			if err := p.feed().Delete(ctx, start); err != nil && !errors.Is(err, kafka.ErrNotLeaderOrFollower) {
				return fmt.Errorf("delete records of %s: %w", id, err)
			}
		}
	}
	return nil
}
