package backup

import (
	"cmp"
	"maps"
	"strconv"

	"chronik/internal/base/config"
)

// Retention is the default retention of a cluster's topics. It may come from configuration files,
// which are lost with the nodes.
type Retention struct {
	Millis int64 `json:"ms"`
	Bytes  int64 `json:"bytes"`
}

func retentionOf(c *config.Config) *Retention {
	return &Retention{c.Topic.RetentionMillis, c.Topic.RetentionBytes}
}

// withRetention returns the other cluster's cluster-wide settings, plus its default retention where
// that is longer or larger than this node's static default. Otherwise this cluster would delete the
// only copy of old records.
func withRetention(dynamic map[string]string, there *Retention, static *config.Config) map[string]string {
	if there == nil {
		return dynamic
	}
	all, here := map[string]string{}, retentionOf(cmp.Or(static, config.Default()))
	for key, limit := range map[string]struct{ there, here int64 }{
		"log.retention.ms": {there.Millis, here.Millis}, "log.retention.bytes": {there.Bytes, here.Bytes},
	} {
		if limit.here >= 0 && (limit.there < 0 || limit.there > limit.here) {
			all[key] = strconv.FormatInt(max(limit.there, -1), 10)
		}
	}
	maps.Copy(all, dynamic)
	return all
}
