package standby

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
	"chronik/internal/remote/restore"
)

// Lost records only make most logs shorter. But if they were part of a transaction, its other
// records stay committed, and if one was a tombstone, the deleted value comes back. In these cases
// a log waits until an operator has accepted that for its topic (metadata.AcceptLossKey). A dry run
// finds most of them (restore.Hazard), but does not read all records of a large backup.

// accepts reports whether a log may go on despite a hazard, which may be empty.
func (r *reader) accepts(p *led, hazard string) bool {
	if hazard == "" || r.s.o.Store.Image().AcceptsLoss(p.Topic()) {
		return true
	}
	p.waits = fmt.Sprintf("%s; this needs --accept-loss %s", hazard, p.Topic())
	p.unaccepted = true
	return false
}

// mayLose reports whether a log may do without its next records, up to an offset.
func (r *reader) mayLose(p *led, to kafka.Offset) bool {
	return r.accepts(p, restore.GapHazard(p.LogEnd(), to, !r.decided.log.IsZero(), p.Config().CleanupPolicy.Compact))
}

// mayComplete reports whether the promotion may end a log where it is.
func (r *reader) mayComplete(p *led) bool {
	plan := r.plan(p)
	if p.unaccepted || p.behind() && promised(plan, p) && r.usable(p) && !r.mayLose(p, p.claim.End) {
		return false
	}
	l := r.losses.offline[p.ID()]
	l.End = min(l.End, history.EndOf(plan.Lineage, l.LeaderEpoch)) // an election has cut off the rest
	if l.End > max(p.LogEnd(), l.Start) {
		if !r.mayLose(p, l.End) {
			return false
		}
		r.partial[p.Topic()] = true
	}
	if err := r.searchLog(p); err != nil && !r.accepts(p, uncheckedHazard(err)) {
		return false
	}
	return !r.losses.beyondCut[p.Topic()] || r.accepts(p, restore.BeyondCutHazard)
}

func (r *reader) noteBeyondCut(topic string) {
	r.losses.beyondCut[topic] = true
	r.partial[topic] = true
}

// searchLog finds out whether a log has a commit that the promotion's cut lacks. It may have loaded
// that from a segment object, or appended it under a cut that is now lost.
func (r *reader) searchLog(p *led) error {
	rule := r.searchRule()
	if r.losses.searched[p.ID()] || !rule.applies(r.decided.cut) {
		return nil
	}
	search, err := rule.search(p.Partition, r.decided.cut, p.LogEnd())
	if err != nil {
		return err
	}
	r.losses.searched[p.ID()] = true
	if !search.Aborts {
		r.losses.unmarked[p.ID()] = p.LogEnd()
	}
	if search.Found {
		r.noteBeyondCut(p.Topic())
	}
	return nil
}

// searchRule has what the search of a log needs to know about the followed cluster. The promotion
// and its dry run both use it.
type searchRule struct {
	cluster      uint64 // see restore.CommitSearch
	transactions bool   // it has published the states of transactions
	publishes    bool   // it still does
}

func (r *reader) searchRule() searchRule {
	return searchRule{
		cluster:      cmp.Or(r.decided.cluster, record.ClusterSum(r.source)),
		transactions: !r.decided.log.IsZero(),
		publishes:    r.decided.states,
	}
}

func (s searchRule) applies(cut *backup.Cut) bool {
	return s.transactions && (cut == nil || s.publishes)
}

func (s searchRule) search(p *replica.Partition, cut *backup.Cut, end kafka.Offset) (*restore.CommitSearch, error) {
	l, err := p.Log()
	if err != nil {
		return nil, err
	}
	search := &restore.CommitSearch{Cut: cut, Cluster: s.cluster, Done: !l.HasMarkers()}
	return search, search.ReadLog(l, p.LocalStart(), end)
}

func uncheckedHazard(err error) string {
	return fmt.Sprintf("its last transactions cannot be checked: %v", err)
}

// usualLag is how far a healthy standby can be behind the newest pack.
const usualLag = time.Minute

// current returns NodeStatus.Current. Lost cuts, or the loss of all packs of a node, leave no gap
// at which a log would wait. But they stall the standby, so the command then makes a dry run first.
// It does that before the takeover, while the objects can still be put back.
func (r *reader) current() bool {
	if r.decided.cut == nil && r.decided.named { // a promotion would abort commits, however small the lag
		return false
	}
	if r.decided.cut != nil {
		for node := range r.decided.cut.Packs {
			if !slices.ContainsFunc(r.objects, func(o format.PackObject) bool { return o.Node == node }) {
				return false
			}
		}
	}
	if len(r.objects) == 0 { // as expected if the other cluster only tiers its topics
		return r.noPacks && r.own.Transactions.IsZero() && !r.s.o.Store.Image().BacksUp()
	}
	applied := slices.Collect(maps.Values(r.applied))
	newest := r.objects[len(r.objects)-1].Time
	return len(applied) > 0 && newest-slices.Min(applied) <= usualLag.Milliseconds()
}
