// Package metrics serves metrics in the format of Prometheus.
//
// Each feature has a [Collector] beside its routes, which reads the feature's state during a
// scrape; nothing is registered or updated in advance. [Node] collects the listener, the store and
// replication. A test generates docs/reference/metrics.md from all calls of [Samples] in the
// source.
package metrics
