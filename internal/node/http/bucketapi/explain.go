package bucketapi

import (
	"cmp"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
)

// CheckHealth adds the failures of the services that use the bucket.
func (a *API) CheckHealth(_ *web.Request, b *health.Builder) {
	if a.Tier != nil {
		for _, p := range a.Replicas.Partitions() {
			if s, ok := a.Tier.Status(p.ID()); ok && s.Err != nil {
				// AtLeast, because another leader may have failed before.
				b.Add(health.Finding{Kind: &health.Uploads, Topic: p.Topic(), Partition: p.ID().Partition, Since: s.Since, AtLeast: true, Why: s.Err.Error()})
			}
		}
	}
	if a.Backups != nil && a.Backups.Problem() == nil { // BucketProblems has that cause
		if since, err := a.Backups.Failure(); err != nil {
			b.Add(health.Finding{Kind: &health.Backups, Since: since, AtLeast: true, Why: err.Error()})
		}
	}
	if a.Publisher != nil {
		if err := a.Publisher.Refusal(); err != nil {
			b.Add(health.Finding{Kind: &health.Replaced, Why: err.Error()})
		} else if err := a.Publisher.Failure(); err != nil {
			b.Add(health.Finding{Kind: &health.Region, Why: "cannot publish: " + err.Error()})
		}
	}
	if a.Standby != nil && a.Metadata.Image().Follows() != "" {
		if s := a.Standby.Local(); s.Error != "" || s.Gap != "" {
			b.Add(health.Finding{Kind: &health.Region, Why: "cannot follow: " + cmp.Or(s.Error, s.Gap)})
		}
	}
}

// Explain adds the state of a partition in the bucket, and which service of the bucket it waits
// for.
func (a *API) Explain(r *web.Request, e *api.Explanation, img *metadata.Image, t *metadata.Topic, p *metadata.Partition) {
	id := t.TopicPartition(p.Index)
	if img.Mirrors(t) && a.Standby != nil {
		explainStandby(r, e, a.Standby.Waits(id))
	}
	a.explainStorage(r, e, id)
	a.explainPublisher(r, e, t)
}

// explainStorage adds the partition's state in the bucket, and the reason if uploads fail.
func (a *API) explainStorage(r *web.Request, e *api.Explanation, id kafka.TopicPartition) {
	if e.Live == nil {
		return
	}
	p, err := a.Replicas.Partition(id)
	if err != nil {
		return
	}
	d, ok := a.Tier.Describe(p)
	if !ok {
		return
	}
	e.Live.Storage = (*api.Description)(&d)
	if d.Failing {
		d.Waits = r.ShownFailure(d.Waits)
		e.WaitsFor = append(e.WaitsFor, "segments are not uploaded to the bucket, and stay on the nodes' disks: "+d.Waits)
	}
}

// explainStandby adds why a partition does not get the next records of the followed cluster.
func explainStandby(r *web.Request, e *api.Explanation, waits []string) {
	for _, why := range waits {
		e.WaitsFor = append(e.WaitsFor, "the next records of the followed cluster are not copied yet: "+r.ShownFailure(why))
	}
}

// explainPublisher adds why clients cannot write to a topic that another region has taken over.
func (a *API) explainPublisher(r *web.Request, e *api.Explanation, t *metadata.Topic) {
	if a.Publisher == nil || !t.Tiered() && !a.Metadata.Image().Copies(t) {
		return
	}
	if err := a.Publisher.Refusal(); err != nil {
		e.WaitsFor = append(e.WaitsFor, "clients cannot write: "+r.ShownFailure(err.Error()))
	} else if err := a.Publisher.Failure(); err != nil {
		e.Notes = append(e.Notes, "its new records are not published for a second region: "+r.ShownFailure(err.Error()))
	}
}
