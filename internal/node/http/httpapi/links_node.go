package httpapi

import (
	"fmt"
	"iter"
	"net/http"

	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
	"chronik/internal/remote/link"
)

// This file reports the linked partitions that this node leads: in metrics, health and
// explanations. None of it asks another node or the source.

// ledPartitions yields the partitions of a node's status with the names of their topics.
func (w linkWatch) ledPartitions(n *link.NodeStatus) iter.Seq2[string, linkedPartition] {
	return func(yield func(string, linkedPartition) bool) {
		for _, status := range n.Partitions {
			if topic := w.img.Topic(status.Topic); topic != nil && !yield(topic.Name, w.partition(topic, status.Index, status, true)) {
				return
			}
		}
	}
}

func (c *Components) linkSamples(out samples) {
	if c.Links == nil {
		return
	}
	img := c.Metadata.Image()
	for l := range img.Links() {
		n := c.Links.Local(l.Name)
		var lag api.LinkLag
		for _, p := range watchLink(img, l, c.Now()).ledPartitions(n) {
			p.addTo(&lag)
		}
		out.gauge("chronik_link_partitions", "Partitions that are meant to follow the source of the link.", int64(lag.Partitions), "link", l.Name)
		out.gauge("chronik_link_partitions_stopped", "Of these, the ones that have stopped until an operator decides.", int64(lag.Stopped), "link", l.Name)
		out.gauge("chronik_link_partitions_waiting", "Of these, the ones that are tried again after a failure.", int64(lag.Waiting), "link", l.Name)
		out.gauge("chronik_link_lag_records", "Offsets that the source is known to have, and that are not committed here.", lag.Records, "link", l.Name)
		out.gauge("chronik_link_lag_bytes", "The estimated size of these records.", lag.Bytes, "link", l.Name)
		if lag.Seconds != nil {
			out.fraction("chronik_link_lag_seconds",
				"The longest time since a partition had all records of the source, in seconds; absent while unknown.", *lag.Seconds, "link", l.Name)
		}
		out.gauge("chronik_link_skipped_records", "Offsets that the source deleted before they were copied, and that the copy has passed.", lag.Skipped, "link", l.Name)
		out.counter("chronik_link_copied_bytes_total", "Bytes of record batches that this node has copied since the link last changed.", n.Bytes, "link", l.Name)
		out.gauge("chronik_link_problems", "Other failures that this node knows, such as topics that cannot be created.", int64(len(n.Problems)), "link", l.Name)
		out.gauge("chronik_link_paused", "1 while the link is paused, else 0.", truth(l.Paused), "link", l.Name)
	}
}

// checkLinks names the errors of a source only with causes.
func (c *Components) checkLinks(b *health.Builder, causes bool) {
	if c.Links == nil {
		return
	}
	img := c.Metadata.Image()
	for l := range img.Links() {
		n := c.Links.Local(l.Name)
		for topic, p := range watchLink(img, l, c.Now()).ledPartitions(n) {
			f := health.Finding{Kind: &health.LinkWaits, Topic: topic, Partition: p.Partition, Why: p.Waits}
			if p.Stopped != "" {
				f.Kind, f.Since = &health.LinkStopped, img.LinkedPartition(img.Topic(topic).TopicPartition(p.Partition)).Since
			} else if !causes {
				f.Why = hiddenFailure
			}
			if p.Stopped != "" || p.waiting {
				b.Add(f)
			}
		}
		for _, problem := range n.Problems {
			b.Add(health.Finding{Kind: &health.LinkFails, Why: "link " + l.Name + ": " + problem})
		}
	}
}

// explainLink adds why clients cannot write a linked topic, and how the partition follows.
func (c *Components) explainLink(r *http.Request, e *api.Explanation, img *metadata.Image, topic *metadata.Topic, m *metadata.Partition) {
	t := img.LinkedTopic(topic.ID)
	if t == nil || c.Links == nil {
		return
	}
	note := func(format string, args ...any) { e.Notes = append(e.Notes, fmt.Sprintf(format, args...)) }
	status, leads := c.Links.LocalPartition(topic, m, t)
	p := watchLink(img, img.Link(t.Link), c.Now()).partition(topic, m.Index, status, leads)
	switch {
	case t.State.Fed():
		note("its records come from the source of link %s (%s): clients cannot write them until `chronik link cutover %s`", t.Link, t.State, topic.Name)
	case t.State == metadata.LinkOpen:
		note("its records below offset %d came from the source of link %s", *p.Cutover, t.Link)
	default:
		note("clients cannot write: the topic was handed back to the source of link %s (%s)", t.Link, t.State)
	}
	if p.LagRecords != nil && p.LagSeconds != nil {
		note("the source ends at offset %d: the copy is %d records (about %d bytes) and %.0f s behind", p.SourceEnd, *p.LagRecords, p.LagBytes, *p.LagSeconds)
	}
	if p.Skipped > 0 {
		note("the source deleted %d offsets before they were copied, and the copy has gone on without them", p.Skipped)
	}
	switch {
	case p.Stopped != "":
		e.WaitsFor = append(e.WaitsFor, "the copy has stopped: "+p.Waits)
	case p.waiting && leads:
		e.WaitsFor = append(e.WaitsFor, "the next records of the source are not copied yet: "+c.shownFailure(r, p.Waits))
	case !p.waiting && p.Waits != "":
		e.WaitsFor = append(e.WaitsFor, p.Waits)
	}
}
