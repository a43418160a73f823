package publish

import (
	"cmp"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
)

// Status says how far this node has published the partitions that it leads.
type Status struct {
	Active bool // region.publish.interval.ms is set, and the cluster's level allows it
	// Committed records older than Lag are published, provided that the node has run for longer
	// than that. It is 0 if the node leads no tiered partition.
	Lag    time.Duration
	Bytes  int64 // bytes in the logs that are not published yet
	Packs  int64 // objects with new records (packs) written since the node started
	Packed int64 // bytes of record batches in those packs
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

// overdueMin is the shortest delay of publishing that is reported as a problem. A failover takes
// less.
const overdueMin = 20 * time.Second

// Problem says why records, transactions or consumer offsets have not reached the bucket for
// several intervals; empty if they have, or if another cluster owns the directory.
func (r *Publisher) Problem() string {
	problem := r.recordsProblem()
	switch offsets := r.overdue.Load(); {
	case offsets == nil || r.Refusal() != nil:
		return problem
	case problem == "":
		return *offsets
	default:
		return problem + "; " + *offsets
	}
}

// recordsProblem is Problem without the consumer offsets.
func (r *Publisher) recordsProblem() string {
	limit, now := max(overdueMin, 3*r.interval()), r.now()
	r.mu.Lock()
	defer r.mu.Unlock()
	switch c := &r.mu.cut; {
	case !r.mu.active || r.mu.refusal != nil:
	case r.mu.failed != nil && now.Sub(r.mu.failing) > limit:
		return fmt.Sprintf("node %d cannot publish its records: %v", r.o.Broker, r.mu.failed)
	case now.Sub(c.until) > limit:
		return "new transactions are not published, and their segments are not uploaded: " + cmp.Or(c.failed, "the controller's node writes no cuts")
	}
	return ""
}

// Status visits every partition, so call it when metrics are scraped, not for each request.
func (r *Publisher) Status() Status {
	r.mu.Lock()
	s := Status{Active: r.mu.active, Packs: r.mu.packs, Packed: r.mu.bytes}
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
	confirmed, cut := r.mu.confirmed, r.mu.cut.until
	r.mu.Unlock()
	if !s.Active || len(ends) == 0 {
		return s
	}
	if confirmed.IsZero() {
		confirmed = r.began
	}
	s.Lag = max(r.now().Sub(confirmed), r.now().Sub(cut))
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
