package diagnosis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/budget"
	"chronik/internal/base/certs"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/txn"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/clusterapi"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/forecast"
	"chronik/internal/node/observe/health"
)

// API serves the routes.
type API struct {
	*clusterapi.API
	Transactions *txn.Service
	Balancer     *rebalance.Balancer     // nil on a node without a cluster listener
	Certificates []*certs.Source         // all certificates that the node uses
	Budgets      func() []*budget.Budget // of the state that clients create
	// Forecasts returns the warnings for the data disk and the WAL disk; nil where there is none.
	Forecasts func() (data, wal *forecast.Forecast)
	Console   func() string // returns [api.NodeHealth.Console]

	Checks []Check
	// CheckIntake needs no disk, so it also runs while each sync takes seconds. It may be nil.
	CheckIntake Check
	// ClusterProblems return the problems that concern the whole cluster. Every node would find
	// the same ones, so only the node that received the request calls them.
	ClusterProblems []ClusterCheck
	Explainers      []Explainer

	checker health.Checker
}

// Feature returns the routes.
func (a *API) Feature() web.Feature {
	return web.Feature{Metrics: a.collect, Routes: []web.Route{
		web.Filtered("GET /v1/health", a.getHealth),
		web.Filtered("GET /v1/explain/{topic}/{partition}", a.explainPartition).Early().Needing(web.OnTopic(acl.Describe)),
	}}
}

// Check adds a feature's problems that only this node can detect.
type Check func(*web.Request, *health.Builder)

// ClusterCheck returns a feature's problems that every node would find.
type ClusterCheck func(*web.Request) []api.HealthProblem

// Explainer adds to the explanation of a partition. It is also called while the node starts.
type Explainer func(*web.Request, *api.Explanation, *metadata.Image, *metadata.Topic, *metadata.Partition)

// transactionStuck is the age at which an open transaction is a problem.
const transactionStuck = 5 * time.Minute

func (a *API) getHealth(r *web.Request) (any, error) {
	var visible func(topic string) bool
	if !r.DescribesCluster {
		visible = r.VisibleTopics()
	}
	about := health.SubjectOf(r.URL.Query())
	local := func(ctx context.Context) health.Report {
		return a.healthReport(ctx, r, visible, about)
	}
	if r.Forwarded() {
		return local(r.Context()), nil
	}
	var differences api.DifferencesView
	var symptoms map[kafka.BrokerID]string
	var refused []api.ClientRefusal
	var unknown string
	var comparing contain.Group
	if visible == nil {
		comparing.Go(func() { differences = a.Differences(r) })
		comparing.Go(func() { symptoms = a.Symptoms(r) })
		comparing.Go(func() { refused, unknown = r.ClientRefusals() })
	}
	reports, silent := web.AskLive(r, about.Path(), local)
	comparing.Wait()
	if own, ok := reports[a.NodeID]; ok && visible == nil { // all nodes see the same cluster problems, so add them only once
		for _, check := range a.ClusterProblems {
			own.Problems = append(own.Problems, check(r)...)
		}
		reports[a.NodeID] = own
	}
	for id, report := range reports {
		if report.OwnTopics != (visible != nil) {
			delete(reports, id)
			silent[id] = errors.New("it grants the client other permissions; give all nodes the same keys for access control")
		}
	}
	v := a.checker.Check(health.Facts{
		Now: a.Now(), Cluster: a.View(symptoms), Image: a.Metadata.Image(), ControllerSince: a.Metadata.Status().Since,
		Reports: reports, Silent: silent, Differences: differences.Differences, Visible: visible,
		Internal: a.Kafka.Static.InternalReplicas(), Config: a.Kafka.Config.Load(), About: about,
	})
	v.Refused, v.RefusedMissing = refused[:min(len(refused), refusalsShown)], unknown
	return v, nil
}

// healthReport returns the problems that only this node can see. visible is nil for a client that
// may describe the cluster.
func (a *API) healthReport(
	ctx context.Context, r *web.Request, visible func(topic string) bool, about health.Subject,
) health.Report {
	report := health.Report{OwnTopics: visible != nil, Factors: new(a.Kafka.Static.InternalReplicas())}
	b := health.NewBuilder(a.NodeID, visible).About(about)
	report.ID, report.Connections = a.NodeID, a.Listener.Stats().ConnectionsOpen
	report.Machine, report.Console = a.Machine, a.Console()
	img := a.Metadata.Image()
	vitals := a.Vitals()
	vitals.Check(b, a.Now(), img, a.LeaseValid())
	if visible == nil {
		a.checkLoad(ctx, b, vitals)
		vitals.CheckLimits(b, a.Now(), a.mostConnected)
	}
	a.checkAccess(b, img)
	report.DiskBytes, report.FreeBytes = a.checkDisk(b, vitals)
	if a.CheckIntake != nil {
		a.CheckIntake(r, b)
	}
	if !vitals.Hung() { // these checks could wait for the disk
		for _, p := range a.Replicas.Partitions() {
			a.checkReplica(b, p)
		}
		for _, check := range a.Checks {
			_ = contain.Run(func() { check(r, b) }) // the last check reports the panic
		}
	}
	a.checkCertificates(b)
	for _, state := range a.Budgets() {
		health.CheckClientState(b, state.Status())
	}
	if a.ApplyFile != nil {
		digest, unapplied := a.ApplyFile()
		if unapplied != nil {
			f := *unapplied // a copy, to hide its error, which can quote the file's keys and ACLs
			if r.MayRead(acl.DescribeConfigs, acl.Cluster, acl.ClusterName) != nil {
				f.Why = "the cause is shown with the permission DESCRIBE_CONFIGS on the cluster"
			}
			b.Add(f)
		}
		if !report.OwnTopics {
			report.ApplyDigest = digest
		}
	}
	if !vitals.Hung() && !vitals.Stale {
		a.checkTransactions(ctx, b, r.Describable(acl.TransactionalID))
	}
	if a.BucketProblems != nil {
		report.BucketProblems = a.BucketProblems()
	}
	report.Problems = b.Problems()
	return report
}

func (a *API) checkReplica(b *health.Builder, p *replica.Partition) {
	add := func(f health.Finding) {
		f.Topic, f.Partition = p.Topic(), p.ID().Partition
		b.Add(f)
	}
	if _, _, led := p.Leader(); led && p.Config().Dedup.Header != "" {
		if short := p.Window().Short; short != "" {
			add(health.Finding{Kind: &health.ShortWindow, Why: short})
		}
	}
	audit := p.Audit()
	switch {
	case audit.Unreadable && audit.Alone:
		add(health.Finding{Kind: &health.UnreadableAlone, Why: audit.Failure.Error()})
	case audit.Unreadable:
		add(health.Finding{Kind: &health.Unreadable, Why: audit.Failure.Error()})
	case len(audit.Damaged) > 0 || audit.Repairing:
		f := health.Finding{Kind: &health.Damaged, Why: "a replica has not regained all its records yet"}
		if audit.Alone {
			f.Kind = &health.DamagedAlone
		}
		if topic := a.Metadata.Image().Topic(p.Topic()); topic != nil && topic.Internal && p.DamagedAlone() {
			f.Kind = &health.CoordinatorDamaged
		}
		if len(audit.Damaged) > 0 {
			d := audit.Damaged[0]
			f.Why = fmt.Sprintf("offsets %d to %d in %s: %s", d.First, d.End-1, d.File, d.Reason)
		}
		add(f)
	}
	if audit.ObjectLost {
		add(health.Finding{Kind: &health.ObjectLost, Why: audit.Missing})
	} else if audit.Missing != "" {
		add(health.Finding{Kind: &health.Missing, Why: audit.Missing})
	}
	for _, other := range audit.Compared {
		if audit.Leads && other.Difference != "" {
			add(health.Finding{Kind: &health.Differs, Why: "at the last comparison: " + other.Difference})
			break
		}
	}
}

// checkAccess reports a node that gives full access where the operator seems to expect less.
func (a *API) checkAccess(b *health.Builder, img *metadata.Image) {
	enforces, hasRules := a.Kafka.Authorizer != nil, img.ACLs().Len() > 0
	if !enforces && hasRules {
		b.Add(health.Finding{Kind: &health.IgnoresRules,
			Why: "it runs without access control, so its clients have full access to all data"})
	}
	switch cfg := a.Kafka.Static; {
	case cfg.SignOn.ClientID == "":
	case !enforces:
		b.Add(health.Finding{Kind: &health.OpenSignOn, Why: "single sign-on is on, but access control is off"})
	case cfg.Access.AllowUncovered && !hasRules:
		b.Add(health.Finding{Kind: &health.OpenSignOn,
			Why: "single sign-on is on, there are no ACLs, and allow.everyone.if.no.acl.found is true"})
	}
}

func (a *API) checkCertificates(b *health.Builder) {
	now := a.Now()
	for _, source := range a.Certificates {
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

// checkTransactions reports the partitions that are held up by long-open transactions that this
// node coordinates.
func (a *API) checkTransactions(ctx context.Context, b *health.Builder, named func(id string) bool) {
	before := wall.Confirmed(a.Kafka.Clock).Add(-transactionStuck).UnixMilli()
	stuck := func(d *txn.Description) bool {
		return d.Started < before && (d.Status == txn.Ongoing || d.Status == txn.PrepareCommit || d.Status == txn.PrepareAbort)
	}
	type partition struct {
		topic string
		index int32
	}
	oldest, order := map[partition]health.Finding{}, []partition{}
	for _, shard := range a.Transactions.List(stuck) {
		found, err := shard.Wait(ctx)
		if err != nil {
			b.Add(health.Finding{Kind: &health.Unchecked, Why: err.Error()})
		}
		for _, d := range found {
			since := time.UnixMilli(d.Started)
			why := "seeing the transaction needs the permission DESCRIBE on its transactional ID"
			if named(d.ID) {
				why = fmt.Sprintf("the transaction of %q is in the state %v; its timeout is %v",
					web.Clip(d.ID), d.Status, time.Duration(d.Timeout)*time.Millisecond)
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
