package httpapi

import (
	"math"
	"net/http"

	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/publish"
)

// publisherSamples collects how this node publishes new records for a second region.
func (c *Components) publisherSamples(out samples) {
	if c.Publisher == nil {
		return
	}
	s := c.Publisher.Status()
	refusing := truth(c.Publisher.Refusal() != nil)
	out.gauge("chronik_region_refusing",
		"1 if this node refuses records for topics with remote storage, because another cluster has taken over its directory in the bucket, else 0.", refusing)
	if !s.Active {
		return
	}
	out.fraction("chronik_region_publish_lag_seconds",
		"The age of the oldest records of partitions led by this node that may not be published for a second region yet, in seconds.", s.Lag.Seconds())
	out.gauge("chronik_region_publish_lag_bytes", "Bytes of partitions led by this node that are not published for a second region.", s.Bytes)
	out.counter("chronik_region_packs_total", "Objects with new records that this node has published for a second region.", s.Packs)
	out.counter("chronik_region_published_bytes_total", "Bytes of record batches in them.", s.Packed)
	img := c.Metadata.Image()
	if !img.BacksUp() {
		return
	}
	for id, age := range c.Publisher.Ages() {
		seconds := age.Seconds()
		if age == publish.Unconfirmed {
			seconds = math.Inf(1)
		}
		if topic := img.TopicByID(id); topic != nil {
			out.fraction("chronik_backup_age_seconds",
				"The age of the oldest records of the topic's partitions led by this node that may not be in the bucket yet, in seconds.", seconds, "topic", topic.Name)
		}
	}
}

// explainPublisher adds why clients cannot write to a topic that another region has taken over.
func (c *Components) explainPublisher(r *http.Request, e *api.Explanation, t *metadata.Topic) {
	if c.Publisher == nil || !t.Tiered() && !c.Metadata.Image().Copies(t) {
		return
	}
	if err := c.Publisher.Refusal(); err != nil {
		e.WaitsFor = append(e.WaitsFor, "clients cannot write: "+c.shownFailure(r, err.Error()))
	} else if err := c.Publisher.Failure(); err != nil {
		e.Notes = append(e.Notes, "its new records are not published for a second region: "+c.shownFailure(r, err.Error()))
	}
}
