package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/txn"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
)

const (
	// A disk is low below 1/diskLowShare of free space.
	diskLowShare = 20
	// syncSlow is the duration of a sync at which the controller takes a node's partitions away.
	syncSlow = 2 * time.Second
	// transactionStuck is the age at which an open transaction is a problem.
	transactionStuck = 5 * time.Minute
)

func getHealth(c *Components, r *http.Request) (any, int, error) {
	if c.Server == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	var visible func(topic string) bool
	if !c.mayDescribeCluster(r) {
		visible = c.visibleTopics(r)
	}
	local := func(ctx context.Context) health.Report {
		return c.healthReport(ctx, visible, c.describable(r, acl.TransactionalID))
	}
	if forwarded(r) {
		return local(r.Context()), 0, nil
	}
	var differences api.DifferencesView
	var comparing sync.WaitGroup
	if visible == nil {
		comparing.Go(func() { differences = c.differences(r) })
	}
	reports, silent := askLive(c, r, "/v1/health", local)
	comparing.Wait()
	if own, ok := reports[c.NodeID]; ok && visible == nil { // the same on all nodes
		own.Problems = append(own.Problems, c.deadLetterProblems()...)
		reports[c.NodeID] = own
	}
	for id, report := range reports {
		if report.OwnTopics != (visible != nil) {
			delete(reports, id)
			silent[id] = errors.New("it grants the client other rights; give all nodes the same keys for access control")
		}
	}
	return c.server.health.Check(health.Facts{
		Now: c.Now(), Cluster: clusterView(c), Image: c.Metadata.Image(), ControllerSince: c.Metadata.Status().Since,
		Reports: reports, Silent: silent, Differences: differences.Differences, Visible: visible,
	}), 0, nil
}

// healthReport returns the problems that only this node knows. named reports whether the client may
// describe a transactional ID.
func (c *Components) healthReport(ctx context.Context, visible, named func(name string) bool) health.Report {
	report, b := health.Report{OwnTopics: visible != nil}, health.NewBuilder(c.NodeID, visible)
	report.ID, report.Connections = c.NodeID, c.Server.Stats().ConnectionsOpen
	img := c.Metadata.Image()
	if self := img.Broker(c.NodeID); self != nil && !self.Fenced && !c.LeaseValid() {
		b.Add(health.Finding{Kind: &health.NoLease, Why: "its lease has ended, so it serves no reads"})
	}
	if c.API.Authorizer == nil && img.ACLs().Len() > 0 {
		b.Add(health.Finding{Kind: &health.IgnoresRules, Why: "it runs without access control, so its clients have full access to all data"})
	}
	report.DiskBytes, report.FreeBytes = c.checkDisk(b)
	for _, p := range c.Replicas.Partitions() {
		c.checkReplica(b, p)
	}
	c.checkBucket(b)
	c.checkLinks(b, visible == nil)
	c.checkQueues(b, visible == nil)
	c.checkCertificates(b)
	if c.ApplyFile != nil {
		digest, unapplied := c.ApplyFile()
		if unapplied != nil {
			b.Add(*unapplied)
		}
		if !report.OwnTopics {
			report.ApplyDigest = digest
		}
	}
	c.checkTransactions(ctx, b, named)
	if c.BucketProblems != nil {
		report.BucketProblems = c.BucketProblems()
	}
	report.Problems = b.Problems()
	return report
}

func (c *Components) checkDisk(b *health.Builder) (total, free int64) {
	total, free, err := c.Store.Volume()
	why := fmt.Sprintf("%.1f of %.1f GiB are free", float64(free)/(1<<30), float64(total)/(1<<30))
	if err != nil {
		total, free, why = 0, 0, "its free space is unknown: "+err.Error()
	}
	stats := c.Store.Stats()
	switch {
	case stats.DiskFull:
		b.Add(health.Finding{Kind: &health.DiskFull, Why: why + "; appends are refused below disk.free.min.bytes"})
	case free < total/diskLowShare:
		b.Add(health.Finding{Kind: &health.DiskLow, Why: why})
	}
	if age := stats.WAL.SyncRunning; age > syncSlow {
		b.Add(health.Finding{Kind: &health.DiskSlow, Since: c.Now().Add(-age), AtLeast: true,
			Why: fmt.Sprintf("a sync has taken %v so far", age.Round(time.Second))})
	}
	if n := stats.Cleaner.Uncleanable; n > 0 {
		b.Add(health.Finding{Kind: &health.Uncleanable, Why: fmt.Sprintf("partitions that are damaged, or whose last compaction failed: %d", n)})
	}
	return total, free
}

func (c *Components) checkReplica(b *health.Builder, p *replica.Partition) {
	add := func(f health.Finding) {
		f.Topic, f.Partition = p.Topic(), p.ID().Partition
		b.Add(f)
	}
	a := p.Audit()
	if len(a.Damaged) > 0 || a.Repairing {
		f := health.Finding{Kind: &health.Damaged, Why: "a replica has not regained all its records yet"}
		if a.Alone {
			f.Kind = &health.DamagedAlone
		}
		if len(a.Damaged) > 0 {
			d := a.Damaged[0]
			f.Why = fmt.Sprintf("offsets %d to %d in %s: %s", d.First, d.End-1, d.File, d.Reason)
		}
		add(f)
	}
	for _, other := range a.Compared {
		if a.Leads && other.Difference != "" {
			add(health.Finding{Kind: &health.Differs, Why: "at the last comparison: " + other.Difference})
			break
		}
	}
	if c.Tier != nil {
		if s, ok := c.Tier.Status(p.ID()); ok && s.Err != nil {
			// Another leader may have failed before.
			add(health.Finding{Kind: &health.Uploads, Since: s.Since, AtLeast: true, Why: s.Err.Error()})
		}
	}
}

// checkBucket adds the failures of the services that use the bucket, other than uploads.
func (c *Components) checkBucket(b *health.Builder) {
	if c.Backups != nil && c.Backups.Problem() == nil { // BucketProblems has that cause
		if since, err := c.Backups.Failure(); err != nil {
			b.Add(health.Finding{Kind: &health.Backups, Since: since, AtLeast: true, Why: err.Error()})
		}
	}
	if c.Publisher != nil {
		if err := c.Publisher.Refusal(); err != nil {
			b.Add(health.Finding{Kind: &health.Replaced, Why: err.Error()})
		} else if err := c.Publisher.Failure(); err != nil {
			b.Add(health.Finding{Kind: &health.Region, Why: "cannot publish: " + err.Error()})
		}
	}
	if c.Mirror != nil && c.Metadata.Image().Follows() != "" {
		if s := c.Mirror.Local(); s.Error != "" || s.Gap != "" {
			b.Add(health.Finding{Kind: &health.Region, Why: "cannot follow: " + cmp.Or(s.Error, s.Gap)})
		}
	}
	if c.Tables != nil {
		for _, s := range c.Tables.Statuses() {
			if s.Error != "" {
				b.Add(health.Finding{Kind: &health.Tables, Topic: s.Topic, Why: "table " + s.Topic + ": " + s.Error})
			}
		}
	}
}

func (c *Components) checkCertificates(b *health.Builder) {
	now := c.Now()
	for _, source := range c.Certificates {
		loaded := source.Current()
		why := fmt.Sprintf("the certificate for %s, or an authority above it, is valid until %s UTC",
			source.Use(), loaded.Expires.UTC().Format(time.DateTime))
		switch {
		case now.After(loaded.Expires):
			b.Add(health.Finding{Kind: &health.Expired, Since: loaded.Expires, Why: why})
		case loaded.ExpiresSoon(now):
			b.Add(health.Finding{Kind: &health.Expiring, Why: why})
		}
	}
}

// checkTransactions adds the partitions of old transactions that this node coordinates.
func (c *Components) checkTransactions(ctx context.Context, b *health.Builder, named func(id string) bool) {
	before := c.Now().Add(-transactionStuck).UnixMilli()
	stuck := func(d *txn.Description) bool {
		return d.Started < before && (d.Status == txn.Ongoing || d.Status == txn.PrepareCommit || d.Status == txn.PrepareAbort)
	}
	type partition struct {
		topic string
		index int32
	}
	oldest, order := map[partition]health.Finding{}, []partition{}
	for _, shard := range c.Transactions.List(stuck) {
		found, err := shard.Wait(ctx)
		if err != nil {
			b.Add(health.Finding{Kind: &health.Unchecked, Why: err.Error()})
		}
		for _, d := range found {
			since := time.UnixMilli(d.Started)
			why := "seeing the transaction needs the right DESCRIBE on its transactional ID"
			if named(d.ID) {
				why = fmt.Sprintf("the transaction of %q is in the state %v; its timeout is %v",
					clip(d.ID), d.Status, time.Duration(d.Timeout)*time.Millisecond)
			}
			for _, t := range d.Topics {
				for _, index := range t.Partitions {
					p := partition{t.Name, index}
					have, ok := oldest[p]
					if !ok {
						order = append(order, p)
					}
					if !ok || since.Before(have.Since) {
						oldest[p] = health.Finding{Kind: &health.Transactions, Topic: t.Name, Partition: index, Since: since, Why: why}
					}
				}
			}
		}
	}
	for _, p := range order {
		b.Add(oldest[p])
	}
}
