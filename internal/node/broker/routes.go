package broker

import (
	"context"
	"slices"
	"time"

	"chronik/internal/base/certs"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/schemas"
	"chronik/internal/node/http/accessapi"
	"chronik/internal/node/http/bucketapi"
	"chronik/internal/node/http/clientapi"
	"chronik/internal/node/http/clusterapi"
	"chronik/internal/node/http/diagnosis"
	"chronik/internal/node/http/groupapi"
	"chronik/internal/node/http/linkapi"
	"chronik/internal/node/http/moveapi"
	"chronik/internal/node/http/openapi"
	"chronik/internal/node/http/rackapi"
	"chronik/internal/node/http/recordapi"
	"chronik/internal/node/http/subjectapi"
	"chronik/internal/node/http/tableapi"
	"chronik/internal/node/http/topicapi"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/metrics"
	"chronik/internal/node/observe/traffic"
	"chronik/internal/node/records"
	"chronik/internal/storage/space"
)

// Features returns the features of the HTTP API as they are before a node has started its services.
func Features(n *web.Node) []web.Feature {
	return new(Broker).features(&clusterapi.API{Node: n}, nil, nil, nil)
}

// features lists the features of the HTTP API. Each feature gets only the services that it uses.
func (b *Broker) features(cluster *clusterapi.API, reader *records.Service, rates *traffic.Rates, certificates []*certs.Source) []web.Feature {
	n := cluster.Node
	moves := &moveapi.API{Node: n, Balancer: b.balancer}
	topics := &topicapi.API{Node: n, Replicas: b.replicas, Rates: rates, Resize: moves.Resize}
	access := &accessapi.API{Node: n}
	content := &recordapi.API{
		Node: n, Records: reader, Search: b.search, Schemas: b.schemas, Bounds: b.bounds, Erase: b.erase,
	}
	groups := &groupapi.API{
		Node: n, Groups: b.groups, Transactions: b.txns, Bounds: b.bounds, ShareLeaders: b.shareLeaders, Retention: b.retention.Load(),
		Shares: b.shares, Skipper: b.skipper, ReaderOf: content.ReaderOf,
		LocalBytes:     b.localBytes,
		RefusesCommits: func() bool { return b.store.Refuses(space.Commits) },
	}
	clients := &clientapi.API{Node: n, Rates: rates, Groups: groups.VisitViews}
	subjects := &subjectapi.API{Node: n, Schemas: b.schemas, Validator: b.validator}
	links := &linkapi.API{Node: n, Links: b.linked}
	bucket := &bucketapi.API{
		Node: n, Replicas: b.replicas, Tier: b.uploads, TierReader: b.remote, Backups: b.backups, Restores: b.restores,
		Publisher: b.publisher, Standby: b.standby, AwaitsRestore: b.handlers.AwaitsRestore,
	}
	racks := &rackapi.API{Node: n, Rates: rates, Relay: b.relay, HasBucket: b.bucket != nil}
	tables := &tableapi.API{Node: n, Tables: b.tables}
	problems := &diagnosis.API{
		API: cluster, Transactions: b.txns, Balancer: b.balancer, Certificates: certificates, Budgets: b.budgets,
		Forecasts: b.outlook.forecasts, Console: b.advertisedConsole,
		Checks: []diagnosis.Check{
			bucket.CheckHealth, racks.CheckHealth, tables.CheckHealth, links.CheckHealth, groups.CheckHealth,
			groups.CheckBehind, b.clockCheck(), b.checkLostMetadata, b.checkRetention,
			b.checkClusterPort, b.checkOpenMetrics, b.checkTokensOfOthers,
			b.checkRivals, b.checkExpected, b.checkVoters, b.checkForcedSyncs, b.checkInvariants, b.checkPanics,
		},
		CheckIntake:     b.checkIntake,
		ClusterProblems: []diagnosis.ClusterCheck{groups.ClusterProblems, access.ClusterProblems},
		Explainers:      []diagnosis.Explainer{bucket.Explain, racks.Explain, links.Explain},
	}
	others := []web.Feature{
		moves.Feature(), topics.Feature(), access.Feature(), groups.Feature(), clients.Feature(),
		subjects.Feature(), content.Feature(), links.Feature(), bucket.Feature(), tables.Feature(), problems.Feature(),
		racks.Feature(), openapi.Feature(),
	}
	return append([]web.Feature{cluster.Feature()}, lists.Map(others, b.sparingHungDisk)...)
}

func (b *Broker) localBytes(id kafka.TopicPartition) int64 {
	p, err := b.replicas.Partition(id)
	if err != nil {
		return 0
	}
	return p.Size()
}

// scrapeStallMax is the disk stall from which a scrape leaves out the metrics that may need the
// disk, such as consumer lag. Shorter stalls only delay a scrape.
const scrapeStallMax = 5 * time.Second

// sparingHungDisk returns the feature, without its metrics while the disk hangs.
func (b *Broker) sparingHungDisk(f web.Feature) web.Feature {
	if collect := f.Metrics; collect != nil {
		f.Metrics = func(out metrics.Samples) {
			if b.diskProgress().Stall < scrapeStallMax {
				collect(out)
			}
		}
	}
	return f
}

// vitals returns this node's vitals. A peer that has shut down is no symptom.
func (b *Broker) vitals() health.Vitals {
	v := health.Vitals{Stale: b.stale(), Disk: b.diskProgress()}
	v.DataDisk, v.WALDisk = b.disks()
	v.Failure, v.Usage = b.machine.read()
	v.DiskFull = b.diskFull()
	v.ConnectionsFull, v.AtLimits = b.server.Full(), b.handlers.Refusals.AtLimits()
	if b.replicas != nil {
		v.WriteFailures = b.replicas.WriteFailures()
		if b.leaseValid() { // otherwise other nodes may lead these partitions by now
			v.Stalls = b.replicas.Stalls()
		}
	}
	if b.agent != nil {
		v.Spared = b.agent.Spared()
	}
	if b.peers != nil {
		v.Congested = b.peers.Congested()
		v.Unreachable = slices.DeleteFunc(b.peers.Unreachable(), func(u peer.Unreachable) bool {
			s, _ := b.peers.Status(u.Broker)
			return s.Left
		})
	}
	return v
}

// attachEarly lets the HTTP port respond while the node starts. m is nil until the metadata are
// open.
func (b *Broker) attachEarly(m web.Metadata) {
	if b.admin != nil {
		n := &web.Node{NodeID: b.id, Memory: b.cfg.Memory, Metadata: m}
		b.admin.Attach(n, Features(n)...)
	}
}

// attachWaiting lets an operator end the wait in reachFloor. The metadata must have been replayed.
func (b *Broker) attachWaiting() {
	if b.admin == nil {
		return
	}
	n := &web.Node{NodeID: b.id, Memory: b.cfg.Memory, Metadata: b.controller, Access: b.handlers.Facade()}
	cluster := &clusterapi.API{Node: n, RaiseToFloor: b.raiseWithout}
	b.admin.Attach(n, new(Broker).features(cluster, nil, nil, nil)...)
}

// attachComplete connects the HTTP API to all services. A node without an HTTP listener does this
// too, because other nodes forward HTTP requests to it.
func (b *Broker) attachComplete(ctx context.Context) {
	n := &web.Node{
		NodeID: b.id, Memory: b.cfg.Memory, Metadata: b.controller, Kafka: b.handlers.Facade(), Listener: b.server, Calls: b.calls,
		Now: b.deps.Clock.Now, Refusals: b.handlers.Refusals,
	}
	if b.peers != nil {
		n.Unreachable = b.peers.Unreachable
	}
	cluster := &clusterapi.API{
		Node: n, Store: b.store, Replicas: b.replicas, Timeline: b.timeline, ReadVitals: b.vitals, FitnessOf: b.fitnessOf,
		LeaseValid: b.leaseValid, BucketProblems: b.bucketAndRegionProblems, ApplyFile: b.applying.status, Rivals: b.rivals.Found,
		Machine: b.deps.Machine, RaiseToFloor: b.raiseWithout,
	}
	n.PeerOnly = map[string]func() any{
		clusterapi.SettingsPath: func() any { return cluster.Settings() },
		clusterapi.SymptomsPath: func() any { return cluster.OwnSymptoms() },
		web.RefusalsPath:        func() any { return n.Refusals.Recent() },
	}
	if b.admin != nil {
		reader := records.New(records.Options{
			Codecs: b.codecs, Clock: b.deps.Clock, Memory: b.cfg.Memory, Registry: b.schemas,
			HasRegistry: func() bool { return schemas.Exists(b.controller.Image()) },
		})
		own := metrics.Node{
			Listener: b.server, Store: b.store, Streams: b.streams, Peers: b.peers, Audit: b.handlers.Audit,
			Certificates: b.certificates(), Budgets: b.budgets(), Now: n.Now, ClockSkew: b.wall.Skew, Panics: b.panics.total,
			Violations: b.violations.Total,
			Slowdowns:  b.replicaSlowdowns,
		}
		features := append(b.features(cluster, reader, b.startRates(ctx), own.Certificates), web.Feature{Metrics: own.Collect})
		if b.schemaServer != nil {
			features = append(features, web.Feature{Metrics: b.schemaServer.CollectLogins}, web.Feature{Metrics: b.schemaAPI.Collect})
		}
		b.admin.Attach(n, features...)
		cluster.CountEvents()
	}
	b.serveFitness()
	n.ServePeers()
	b.calls.ServePeers()
}
