package metadata

import (
	"cmp"
	"strconv"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// MinInsyncReplicasKey is the configuration key for the number of in-sync replicas that are needed
// to commit a record.
const MinInsyncReplicasKey = "min.insync.replicas"

// StaticResource is the resource type that holds the settings that a broker was started with, as
// far as other nodes depend on them. Each broker writes its own. Other clusters do not copy it.
const StaticResource ResourceType = 103

// StaticConfig returns the resource with the settings that a broker was started with.
func StaticConfig(id kafka.BrokerID) Resource {
	return Resource{Type: StaticResource, Name: BrokerConfig(id).Name}
}

// MinInsyncReplicas returns min.insync.replicas of a partition: the topic's value, or else
// InheritedMinInsyncReplicas. It is at most the number of replicas, as in KIP-966, so that a
// default never makes a topic unwritable.
func (img *Image) MinInsyncReplicas(topic *Topic, replicas int) int {
	return min(cmp.Or(img.minInsyncIn(topic.Config), img.InheritedMinInsyncReplicas(topic.Name, replicas)), replicas)
}

// InheritedMinInsyncReplicas returns the value for a topic that sets none. As in Kafka, a default
// of 1 does not reach the transaction log, where a lost record can split a transaction. This is not
// stored with the topic, so that it also holds for one that is older or has grown from one replica.
func (img *Image) InheritedMinInsyncReplicas(topic string, replicas int) int {
	if topic == kafka.TransactionStateTopic && replicas >= 3 && img.Has(compat.SharedMinInsync) {
		return max(2, img.ClusterMinInsyncReplicas())
	}
	return img.ClusterMinInsyncReplicas()
}

// ClusterMinInsyncReplicas returns min.insync.replicas of the topics that do not set it.
//
// All nodes must agree on it. If a leader committed records with one in-sync replica while the
// controller assumed two, the controller would take a replica that has left the ISR for complete,
// and might elect it. So the value comes from the metadata alone, and if the registered brokers
// differ, the highest applies.
func (img *Image) ClusterMinInsyncReplicas() int { return max(1, img.minInsync) }

// DefaultMinInsyncReplicas returns the value for a broker that has no setting: 2 if at least three
// brokers are registered, fenced or not, else 1.
func (img *Image) DefaultMinInsyncReplicas() int {
	if img.BrokerCount() >= 3 {
		return 2
	}
	return 1
}

// findMinInsync computes ClusterMinInsyncReplicas, which is read for every partition.
func (img *Image) findMinInsync() {
	shared := img.minInsyncIn(img.Config(allBrokers))
	img.minInsync = 0
	// An earlier release may be the controller, and it ignores the settings of single brokers.
	if !img.Has(compat.SharedMinInsync) || img.BrokerCount() == 0 {
		img.minInsync = cmp.Or(shared, img.DefaultMinInsyncReplicas())
		return
	}
	for b := range img.Brokers() {
		own := img.minInsyncIn(img.Config(BrokerConfig(b.ID)))
		static := img.minInsyncIn(img.Config(StaticConfig(b.ID)))
		img.minInsync = max(img.minInsync, cmp.Or(own, shared, static, img.DefaultMinInsyncReplicas()))
	}
}

// minInsyncIn returns the value in a configuration, or 0.
func (img *Image) minInsyncIn(config map[string]string) int {
	value, set := config[MinInsyncReplicasKey]
	if !set {
		return 0
	}
	if img.Has(compat.SharedMinInsync) { // an earlier release ignores a value with spaces around it
		value = strings.TrimSpace(value)
	}
	n, _ := strconv.Atoi(value) // 0 if it is not a number
	return max(0, n)
}
