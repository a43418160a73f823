package httpapi

// tierSamples collects the state of tiered storage. Apache Kafka's metrics with the same meaning
// are in docs/reference/metrics.md.
func (c *Components) tierSamples(out samples) {
	img := c.Metadata.Image()
	var bytes, objects int64
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if p.Leader == c.NodeID && p.Tier != nil {
				bytes, objects = bytes+p.Tier.Bytes, objects+int64(p.Tier.Objects)
			}
		}
	}
	out.gauge("chronik_tier_size_bytes", "Bytes of record batches in the bucket, of partitions led by this node.", bytes)
	out.gauge("chronik_tier_objects", "Segments in the bucket, of partitions led by this node.", objects)
	out.gauge("chronik_tier_dropped_topics", "Deleted topics in the cluster whose objects are still in the bucket.", int64(img.DroppedTierCount()))
	if c.TierReader != nil {
		c.readerSamples(out)
	}
	if c.Tier == nil {
		return
	}
	s := c.Tier.Stats()
	out.counter("chronik_tier_copy_bytes_total", "Bytes of record batches uploaded by this node.", s.Bytes)
	out.counter("chronik_tier_copy_segments_total", "Segments uploaded by this node.", s.Objects)
	out.counter("chronik_tier_copy_lost_total", "Segments uploaded by this node but not used, because another leader was faster.", s.Lost)
	out.counter("chronik_tier_errors_total", "Failed attempts of this node to upload or delete segments.", s.Failures)
	out.counter("chronik_tier_deleted_objects_total", "Objects that this node has deleted from the bucket.", s.Deleted)
	out.gauge("chronik_tier_copy_lag_bytes", "Bytes of partitions led by this node that are not in the bucket yet, active segments included.", s.Pending)
	out.gauge("chronik_tier_partitions_failing", "Partitions led by this node whose last attempt to use the bucket failed.", int64(s.Failing))
	out.fraction("chronik_tier_failing_seconds", "The longest time for which such a partition has been failing, in seconds.", s.Behind.Seconds())
}

func (c *Components) readerSamples(out samples) {
	s := c.TierReader.Stats()
	out.counter("chronik_tier_fetch_bytes_total", "Bytes that this node has downloaded for consumers.", s.Bytes)
	out.counter("chronik_tier_fetch_errors_total", "Failed downloads for consumers.", s.Failures)
	out.gauge("chronik_tier_fetch_downloads", "Downloads for consumers that wait or run.", int64(s.Waiting))
	out.gauge("chronik_tier_cache_bytes", "Bytes in the cache for records from the bucket.", s.CacheBytes)
}
