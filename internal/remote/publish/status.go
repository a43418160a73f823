package publish

import (
	"time"

	"chronik/internal/base/kafka"
)

// Status says how far this node has published the partitions that it leads.
type Status struct {
	Active bool          // region.publish.interval.ms is set, and the cluster's level allows it
	Lag    time.Duration // committed records that are older are published, if the node has run for longer; 0 if it leads no tiered partition
	Bytes  int64         // in the logs after the published ends
	Err    error         // of the last attempt
	Packs  int64         // written since the start
	Packed int64         // bytes of record batches in them
}

// Refusal returns why this node refuses records for topics with remote storage; nil if it does not.
func (r *Publisher) Refusal() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.refusal
}

// Failure returns the error of the last attempt to publish; nil if the attempt succeeded, or if
// this node does not publish.
func (r *Publisher) Failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.mu.active {
		return nil
	}
	return r.mu.failed
}

// Status visits every partition: call it for a scrape, not for a request.
func (r *Publisher) Status() Status {
	r.mu.Lock()
	s := Status{Active: r.mu.active, Err: r.mu.failed, Packs: r.mu.packs, Packed: r.mu.bytes}
	type part struct {
		p   Partition
		end kafka.Offset
	}
	var ends []part
	for _, x := range r.mu.partitions {
		if x.p != nil {
			ends = append(ends, part{x.p, x.end})
		}
	}
	confirmed := r.mu.confirmed
	r.mu.Unlock()
	if !s.Active || len(ends) == 0 {
		return s
	}
	if confirmed.IsZero() {
		confirmed = r.began
	}
	s.Lag = r.now().Sub(confirmed)
	for _, x := range ends {
		if x.p.LogEnd() == x.end {
			continue
		}
		if l, err := x.p.Log(); err == nil {
			s.Bytes += l.SizeFrom(x.end)
		}
	}
	return s
}
