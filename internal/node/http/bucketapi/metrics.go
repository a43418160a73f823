package bucketapi

import (
	"math"

	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/metrics"
	"chronik/internal/remote/publish"
)

func (a *API) collect(out metrics.Samples) {
	a.tierSamples(out)
	a.publisherSamples(out)
	a.erasureSamples(out)
	a.regionSamples(out)
}

// tierSamples collects the state of tiered storage. Apache Kafka's metrics with the same meaning
// are in docs/reference/metrics.md.
func (a *API) tierSamples(out metrics.Samples) {
	img := a.Metadata.Image()
	var bytes, objects int64
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if p.Leader == a.NodeID && p.Tier != nil {
				bytes, objects = bytes+p.Tier.Bytes, objects+int64(p.Tier.Objects)
			}
		}
	}
	out.Gauge("chronik_tier_size_bytes", "Bytes of record batches in the bucket, of partitions led by this node.", bytes)
	out.Gauge("chronik_tier_objects", "Segments in the bucket, of partitions led by this node.", objects)
	out.Gauge("chronik_tier_dropped_topics", "Deleted topics in the cluster whose objects are still in the bucket.", int64(img.DroppedTierCount()))
	if a.TierReader != nil {
		a.readerSamples(out)
	}
	if a.Tier == nil {
		return
	}
	s := a.Tier.Stats()
	out.Counter("chronik_tier_copy_bytes_total", "Bytes of record batches uploaded by this node.", s.Bytes)
	out.Counter("chronik_tier_copy_segments_total", "Segments uploaded by this node.", s.Objects)
	out.Counter("chronik_tier_copy_lost_total", "Segments uploaded by this node but not used, because another leader was faster.", s.Lost)
	out.Counter("chronik_tier_errors_total", "Failed attempts of this node to upload or delete segments.", s.Failures)
	out.Counter("chronik_tier_deleted_objects_total", "Objects that this node has deleted from the bucket.", s.Deleted)
	out.Gauge("chronik_tier_copy_lag_bytes", "Bytes of partitions led by this node that are not in the bucket yet, active segments included.", s.Pending)
	out.Gauge("chronik_tier_partitions_failing", "Partitions led by this node whose last attempt to use the bucket failed.", int64(s.Failing))
	out.Fraction("chronik_tier_failing_seconds", "How long the longest-failing partition has been unable to use the bucket, in seconds.", s.Behind.Seconds())
}

func (a *API) readerSamples(out metrics.Samples) {
	s := a.TierReader.Stats()
	out.Counter("chronik_tier_fetch_bytes_total", "Bytes that this node has downloaded for consumers.", s.Bytes)
	out.Counter("chronik_tier_fetch_errors_total", "Failed downloads for consumers.", s.Failures)
	out.Gauge("chronik_tier_fetch_downloads", "Downloads for consumers that are queued or running.", int64(s.Waiting))
	out.Gauge("chronik_tier_cache_bytes", "Bytes in the cache for records from the bucket.", s.CacheBytes)
}

// publisherSamples collects the metrics of this node's uploads of new records for a second region.
func (a *API) publisherSamples(out metrics.Samples) {
	if a.Publisher == nil {
		return
	}
	s := a.Publisher.Status()
	refusing := metrics.Truth(a.Publisher.Refusal() != nil)
	out.Gauge("chronik_region_refusing",
		"1 if this node refuses records for topics with remote storage, because another cluster has taken over its directory in the bucket, else 0.", refusing)
	if !s.Active {
		return
	}
	out.Fraction("chronik_region_publish_lag_seconds",
		"Age of the oldest record that may not be uploaded for the standby yet, over partitions led by this node, in seconds.", s.Lag.Seconds())
	out.Gauge("chronik_region_publish_lag_bytes", "Bytes of partitions led by this node that are not published for a second region.", s.Bytes)
	out.Counter("chronik_region_packs_total", "Objects with new records that this node has published for a second region.", s.Packs)
	out.Counter("chronik_region_published_bytes_total", "Bytes of record batches published for a second region.", s.Packed)
	img := a.Metadata.Image()
	if !img.BacksUp() {
		return
	}
	for id, age := range a.Publisher.Ages() {
		seconds := age.Seconds()
		if age == publish.Unconfirmed {
			seconds = math.Inf(1)
		}
		if topic := img.TopicByID(id); topic != nil {
			out.Fraction("chronik_backup_age_seconds",
				"Backup lag: age of the topic's oldest record that may not be in the bucket yet, over partitions led by this node, in seconds.", seconds, "topic", topic.Name)
		}
	}
}

// regionSamples collects the metrics of this node as a standby of another cluster.
func (a *API) regionSamples(out metrics.Samples) {
	if a.Standby == nil || a.Metadata.Image().Follows() == "" {
		return
	}
	s := a.Standby.Local()
	out.Gauge("chronik_region_lag_bytes", "Bytes published by the primary that partitions led by this node have not yet copied.", s.Behind)
	if at, published := s.AppliedUntil(); published {
		out.Fraction("chronik_region_lag_seconds",
			"How far the partitions led by this node are behind the primary, in seconds; +Inf until they have a complete copy of any records.",
			api.LagSeconds(a.Now(), at))
	}
	failing := metrics.Truth(s.Error != "")
	out.Gauge("chronik_region_failing", "1 if this node cannot read what the primary publishes, else 0.", failing)
}
