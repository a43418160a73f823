package health

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

// offlineKind returns the kind offline, whose advice names the backup if an election may change it.
func offlineKind(img *metadata.Image) *Kind {
	for t, p := range img.Partitions() {
		if p.Leader == kafka.NoLeader && img.Uploads(t) {
			kind := offline
			kind.next += " Their records may be in the bucket: " + metadata.ElectionAdvice(img.KeepsCutOffs()) + "."
			return &kind
		}
	}
	return &offline
}

// partitionProblems returns the problems that the metadata of partitions show. A partition counts
// only for the first kind that applies.
func partitionProblems(img *metadata.Image, b *Builder) []api.HealthProblem {
	offline := offlineKind(img)
	for t, p := range img.Partitions() {
		if p.Leader != kafka.NoLeader && !img.UnderReplicated(p) {
			continue
		}
		replicas := img.Expected(p)
		missing := lists.Without(replicas, p.ISR)
		f := Finding{Topic: t.Name, Partition: p.Index}
		var first, before *metadata.Change
		switch {
		case p.Leader == kafka.NoLeader:
			f.Kind = offline
			first, before = streak(p, func(c *metadata.Change) bool { return c.Leader == kafka.NoLeader })
			f.AtLeast = before == nil
		case img.UnderMinInsync(t, p):
			f.Kind = &underMinInsync
			least := img.MinInsyncReplicas(t, len(replicas))
			first, before = streak(p, func(c *metadata.Change) bool {
				return c.Leader != kafka.NoLeader && len(c.ISR) < least && lacks(c, missing)
			})
			f.AtLeast = before == nil || len(before.ISR) < least
			// If the configuration has changed since, the start is unknown: min.insync.replicas may
			// have been lower then.
			if first != nil && first.Offset < max(t.ConfigOffset, img.ConfigChangedAt(metadata.Resource{Type: metadata.BrokerResource})) {
				f.Why, first = first.Reason, nil
			}
		default:
			f.Kind = &underReplicated
			first, before = streak(p, func(c *metadata.Change) bool { return lacks(c, missing) })
			f.AtLeast = before == nil || len(before.ISR) < len(replicas)
		}
		if first != nil {
			f.Since, f.Why = first.Time, first.Reason
		}
		if first != nil && first == p.Creation() && len(missing) > 0 {
			f.Why = absence(img, missing[0])
		}
		if first != nil && len(p.ISR)+len(p.ELR) == 0 {
			// The node that failed first may be back, perhaps with an empty disk. What keeps the
			// partition offline is the loss of its last in-sync or eligible replica.
			f.Why = p.History[len(p.History)-1].Reason
		}
		b.Add(f)
	}
	return b.Problems()
}

// absence says why a replica has never been in sync.
func absence(img *metadata.Image, id kafka.BrokerID) string {
	if b := img.Broker(id); b != nil && !serves(b) {
		return b.Reason
	}
	return "the replica on node " + strconv.Itoa(int(id)) + " has not caught up since the partition was created"
}

// lacks reports whether one of the replicas was out of sync after a change.
func lacks(c *metadata.Change, replicas []kafka.BrokerID) bool {
	return slices.ContainsFunc(replicas, func(id kafka.BrokerID) bool { return !slices.Contains(c.ISR, id) })
}

// streak finds the latest run of consecutive changes for which holds is true. It returns the run's
// first change and the change before the run. Each is nil if it is not in the partition's history.
func streak(p *metadata.Partition, holds func(*metadata.Change) bool) (first, before *metadata.Change) {
	for i := len(p.History) - 1; i >= 0; i-- {
		if !holds(&p.History[i]) {
			return first, &p.History[i]
		}
		first = &p.History[i]
	}
	return first, nil
}

// earlier reports whether a is before b. An unknown (zero) time counts as later than any other.
func earlier(a, b time.Time) bool { return !a.IsZero() && (b.IsZero() || a.Before(b)) }

func list(ids []kafka.BrokerID) string {
	return strings.Join(lists.Map(ids, func(id kafka.BrokerID) string { return strconv.Itoa(int(id)) }), ", ")
}
