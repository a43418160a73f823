package httpapi

import (
	"net/http"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/http/api"
)

// explainStorage adds the partition's state in the bucket, and the reason if uploads fail.
func (c *Components) explainStorage(r *http.Request, e *api.Explanation, id kafka.TopicPartition) {
	if e.Live == nil {
		return
	}
	p, err := c.Replicas.Partition(id)
	if err != nil {
		return
	}
	d, ok := c.Tier.Describe(p)
	if !ok {
		return
	}
	e.Live.Storage = (*api.Description)(&d)
	if d.Failing {
		d.Waits = c.shownFailure(r, d.Waits)
		e.WaitsFor = append(e.WaitsFor, "segments are not uploaded to the bucket, and stay on the nodes' disks: "+d.Waits)
	}
}

// explainContinuation adds why a replica does not yet continue at the end of the bucket's records.
func (c *Components) explainContinuation(r *http.Request, e *api.Explanation, local *replica.Status) {
	if local == nil || local.Continues == "" {
		return
	}
	waits := local.Continues
	if local.ContinueFailure != "" {
		waits += ": " + c.shownFailure(r, local.ContinueFailure)
	}
	e.WaitsFor = append(e.WaitsFor, waits)
}

// explainMirror adds why a partition does not get the next records of the followed cluster.
func (c *Components) explainMirror(r *http.Request, e *api.Explanation, waits []string) {
	for _, why := range waits {
		e.WaitsFor = append(e.WaitsFor, "the next records of the followed cluster are not copied yet: "+c.shownFailure(r, why))
	}
}
