package health

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/http/api"
)

// This file finds settings of replication that do not fit the cluster, or no longer do.

// factors returns the replication factors that new topics get, which are the controller's.
func (f *Facts) factors() config.InternalReplicas {
	if reported := f.Reports[f.Cluster.Controller].Factors; reported != nil {
		return *reported
	}
	return f.Internal
}

// expectedBrokers returns the number of brokers, with the voters that may be about to register.
func (f *Facts) expectedBrokers() int {
	registered := f.Image.BrokerCount()
	if registered == 0 || f.brokerCameUp() {
		return max(registered, len(f.Cluster.Voters)+len(f.Cluster.Learners))
	}
	return registered
}

// unreachableFactors returns a problem for each kind of topic that cannot be created, because its
// replication factor exceeds the number of brokers. Brokers that are down count: they get replicas.
func (f *Facts) unreachableFactors() (problems []api.HealthProblem) {
	const defaultKey = "default.replication.factor"
	factors, brokers := f.factors(), f.expectedBrokers()
	check := func(kind *Kind, key string, factor int) {
		if factor > brokers {
			why := fmt.Sprintf("%s asks for %d replicas, but the cluster has %s",
				key, factor, human.Count(brokers, "node"))
			problems = append(problems, Finding{Kind: kind, Why: why}.inCluster()...)
		}
	}
	checkInternal := func(kind *Kind, topic, key string, own int16) {
		if own <= 0 {
			key = defaultKey
		}
		if f.Image.Topic(topic) == nil {
			check(kind, key, factors.Of(topic, brokers))
		}
	}
	checkInternal(&noGroups, kafka.OffsetsTopic, "offsets.topic.replication.factor", factors.Offsets)
	checkInternal(&noTransactions, kafka.TransactionStateTopic, "transaction.state.log.replication.factor",
		factors.Transactions)
	check(&noNewTopics, defaultKey, int(factors.Default))
	return problems
}

// singleReplicas returns a problem for the partitions that have kept their only replica although
// the cluster has grown.
//
// A topic that got one replica on a cluster of three nodes has it on purpose: the cluster was
// formed with three voters, or three brokers had joined before the topic's creation.
func (f *Facts) singleReplicas() []api.HealthProblem {
	const enough = 3
	wanted := int(f.factors().Default)
	if wanted <= 0 {
		wanted = int(f.Image.DefaultReplicationFactor())
	}
	var registered []metadata.Offset
	for b := range f.Image.Brokers() {
		registered = append(registered, b.Joined())
	}
	if wanted == 1 || len(registered) < max(wanted, enough) || len(f.Image.Formation()) >= enough {
		return nil
	}
	slices.Sort(registered)
	grownAt := registered[enough-1]
	kind := singleReplica.with("{wanted}", strconv.Itoa(wanted))
	b := f.builder()
	for t, p := range f.Image.Partitions() {
		if len(p.Replicas) > 1 || t.Internal || p.Placed() {
			continue
		}
		_, accepted := t.Config[metadata.MinInsyncReplicasKey]
		created, _ := p.Created()
		onPurpose := created > grownAt
		if !accepted && !onPurpose {
			b.Add(Finding{Kind: kind, Topic: t.Name, Partition: p.Index,
				Why: "topics keep their replication factor when nodes are added, so one lost disk loses records"})
		}
	}
	return b.Problems()
}

// A throttle is reported once a replica on a healthy node has waited this long under it. An
// operator who throttles a returning node expects a delay, and gets the longer time, unless the
// rate is below the least that the automatic throttle would allow.
const (
	lowThrottleWait = 20 * time.Second
	throttleWait    = 10 * time.Minute
)

// throttledReplicas returns a problem for the partitions whose replicas stay out of the ISR under
// one of Kafka's throttles. Reassignments are left out, because the throttles are meant for them.
func (f *Facts) throttledReplicas() []api.HealthProblem {
	b := f.builder()
	for t, p := range f.Image.Partitions() {
		if len(p.ISR) == len(p.Replicas) || p.Leader == kafka.NoLeader || p.Reassignment != nil {
			continue
		}
		for _, id := range p.Replicas {
			if finding, ok := f.throttled(t, p, id); ok {
				b.Add(finding)
				break
			}
		}
	}
	return b.Problems()
}

func (f *Facts) throttled(t *metadata.Topic, p *metadata.Partition, id kafka.BrokerID) (Finding, bool) {
	broker := f.Image.Broker(id)
	throttle := rebalance.ThrottleOf(f.Image, f.Config, t, p, id)
	if !serves(broker) || !throttle.ByKafkaSettings() {
		return Finding{}, false
	}
	since := broker.Since
	left, _ := streak(p, func(c *metadata.Change) bool { return !slices.Contains(c.ISR, id) })
	if left != nil && left.Time.After(since) {
		since = left.Time
	}
	wait := throttleWait
	if min(throttle.Leader, throttle.Follower) < rebalance.AutomaticRate {
		wait = lowThrottleWait
	}
	limit := strings.TrimPrefix(throttle.String(), "; ")
	why := fmt.Sprintf("the replica on node %d has not caught up, and %s", id, limit)
	finding := Finding{Kind: &throttledReplica, Topic: t.Name, Partition: p.Index, Since: since, Why: why}
	return finding, f.Now.Sub(since) >= wait
}
