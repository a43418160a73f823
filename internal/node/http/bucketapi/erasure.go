package bucketapi

import (
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/metrics"
	"chronik/internal/remote/coverage"
)

// erasureBacklog describes the oldest objects that this node has to delete from the bucket. ok is
// false on a node without a bucket.
func (a *API) erasureBacklog() (_ coverage.Backlog, ok bool) {
	if a.Tier == nil || a.Publisher == nil {
		return coverage.Backlog{}, false
	}
	return a.Tier.Backlog().Or(a.Publisher.Backlog()), true
}

func (a *API) checkErasure(b *health.Builder) {
	if backlog, _ := a.erasureBacklog(); backlog.Age(a.Now()) > coverage.ErasureMax {
		b.Add(health.Finding{Kind: &health.Erasure, Since: backlog.Since.Add(coverage.ErasureMax), AtLeast: true, Why: backlog.Why})
	}
}

func (a *API) erasureSamples(out metrics.Samples) {
	if backlog, ok := a.erasureBacklog(); ok {
		out.Fraction("chronik_bucket_erasure_lag_seconds",
			"Longest time that an object which may have deleted records has waited for this node to remove it from the bucket, in seconds. Up to 75 minutes is normal.",
			backlog.Age(a.Now()).Seconds())
	}
}
