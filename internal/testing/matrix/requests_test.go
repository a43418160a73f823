package matrix

import (
	"bytes"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/admin"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// This file has the steps over Kafka's API that concern topics, records, users and the cluster.

const timeoutMillis = 15_000

// full returns a request whose fields all name the subject, with partition 0.
func full[R kmsg.Request](c *call) R {
	var none R
	return testkit.FullRequest(none.Key(), c.topic, c.group(), c.topicID).(R)
}

func describeTopic(c *call) {
	c.send(&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &c.topic}}, IncludeTopicAuthorizedOperations: true})
	c.send(&kmsg.DescribeTopicPartitionsRequest{Topics: []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: c.topic}}, ResponsePartitionLimit: 10})
}

func createTopic(c *call) { c.send(nodetest.CreateRequest(c.topic, 4)) }

func addPartition(c *call) {
	c.send(&kmsg.CreatePartitionsRequest{TimeoutMillis: timeoutMillis, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: c.topic, Count: 3}}})
}

func deleteTopic(c *call) {
	c.send(&kmsg.DeleteTopicsRequest{TimeoutMillis: timeoutMillis, Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: &c.topic}}})
}

func deleteRecords(below int64) func(*call) {
	return func(c *call) {
		for partition := range int32(2) {
			req := full[*kmsg.DeleteRecordsRequest](c)
			req.Topics[0].Partitions[0] = kmsg.DeleteRecordsRequestTopicPartition{Partition: partition, Offset: below}
			c.send(req)
		}
	}
}

// movePartition reassigns partition 0. Without nodes, it cancels that.
func movePartition(nodes ...int32) func(*call) {
	return func(c *call) {
		req := full[*kmsg.AlterPartitionAssignmentsRequest](c)
		req.Topics[0].Partitions[0].Replicas = nodes
		c.send(req)
	}
}

// moveToDirectory names the only directory that a node has, where its replica is already.
func moveToDirectory(c *call) {
	req := full[*kmsg.AlterReplicaLogDirsRequest](c)
	req.Dirs[0].Dir = "/data"
	c.send(req, kerr.ReplicaNotAvailable)
}

func electPreferred(c *call) { c.send(full[*kmsg.ElectLeadersRequest](c), kerr.ElectionNotNeeded) }

func changeSetting(o *owner, key string, value *string) func(*call) {
	return func(c *call) {
		values := map[string]*string{key: nil}
		if value != nil {
			values[key] = new(c.expand(*value))
		}
		if o == nodeOwner {
			c.node = 1
		}
		c.send(&kmsg.IncrementalAlterConfigsRequest{Resources: []admin.ConfigChange{admin.Setting(o.kind, c.expand(o.resource), values)}})
	}
}

// replaceSettings uses the old API, which resets all keys that it does not name.
func replaceSettings(c *call) {
	req := full[*kmsg.AlterConfigsRequest](c)
	req.Resources[0].Configs[0] = kmsg.AlterConfigsRequestResourceConfig{Name: "retention.ms", Value: new("-1")}
	c.send(req)
}

func produce(c *call) { c.produce(0, "new", []byte("fresh"), record.NewBuilder()) }

func (c *call) produce(partition int32, key string, value []byte, b *record.Builder) {
	const age = 10 // milliseconds; without one, a limit of 0 would refuse only some records
	b.Add(time.Now().UnixMilli()-age, []byte(key), value)
	req := nodetest.ProduceOnce(c.topic, c.topicID, "")
	req.TransactionID = c.transaction
	req.Topics[0].Partitions[0].Partition, req.Topics[0].Partitions[0].Records = partition, b.Build()
	c.send(req)
}

func fetch(c *call) {
	for _, timestamp := range []int64{-1, -2, -3, -4, -5, -6, 0} { // each special offset, and a time
		list := full[*kmsg.ListOffsetsRequest](c)
		list.Topics[0].Partitions[0].Timestamp = timestamp
		c.send(list)
	}
	for isolation := range int8(2) {
		req := full[*kmsg.FetchRequest](c)
		req.IsolationLevel, req.ClusterID = isolation, nil
		req.Topics[0].Partitions[0].PartitionMaxBytes = 1 << 20
		c.send(req)
	}
}

// transact returns a transaction with a record and an offset of the group. It adds both explicitly,
// as a producer that keeps its epoch does.
func transact(commit bool) func(*call) {
	return func(c *call) {
		id := c.expand("{name}-processor")
		c.transaction = &id
		c.send(&kmsg.FindCoordinatorRequest{CoordinatorType: 1, CoordinatorKeys: []string{id}})
		producer := c.send(&kmsg.InitProducerIDRequest{TransactionalID: &id, TransactionTimeoutMillis: 60_000, ProducerID: -1, ProducerEpoch: -1}).(*kmsg.InitProducerIDResponse)
		pid, epoch := producer.ProducerID, producer.ProducerEpoch

		c.send(addPartitionsAsClient{&kmsg.AddPartitionsToTxnRequest{
			TransactionalID: id, ProducerID: pid, ProducerEpoch: epoch,
			Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: c.topic, Partitions: []int32{0}}},
		}})
		key := map[bool]string{true: "new", false: abortedKey}[commit]
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = kafka.ProducerID(pid), kafka.ProducerEpoch(epoch), 0, true
		c.produce(0, key, c.value("fresh"), b)

		c.send(&kmsg.AddOffsetsToTxnRequest{TransactionalID: id, ProducerID: pid, ProducerEpoch: epoch, Group: c.group()})
		offsets := full[*kmsg.TxnOffsetCommitRequest](c)
		offsets.TransactionalID, offsets.ProducerID, offsets.ProducerEpoch = id, pid, epoch
		offsets.Group, offsets.MemberID, offsets.InstanceID = c.group(), "", nil
		c.send(offsets, kerr.GroupIDNotFound, kerr.UnknownMemberID) // of a queue, or of a group with members
		c.send(&kmsg.EndTxnRequest{TransactionalID: id, ProducerID: pid, ProducerEpoch: epoch, Commit: commit})
	}
}

// addPartitionsAsClient has the versions of AddPartitionsToTxn that are not for brokers.
type addPartitionsAsClient struct {
	*kmsg.AddPartitionsToTxnRequest
}

func (addPartitionsAsClient) MaxVersion() int16 { return 3 }

// writeMarker aborts a transaction of the cluster's first producer, as Kafka's tools do.
func writeMarker(c *call) { c.send(full[*kmsg.WriteTxnMarkersRequest](c)) }

func describeTransaction(c *call) {
	c.send(&kmsg.FindCoordinatorRequest{CoordinatorType: 1, CoordinatorKeys: []string{c.expand("{id}")}})
	c.send(&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{c.expand("{id}")}})
}

func addRule(permission kmsg.ACLPermissionType, operation kmsg.ACLOperation) func(*call) {
	return func(c *call) {
		req := full[*kmsg.CreateACLsRequest](c)
		rule := &req.Creations[0]
		rule.Principal, rule.Host = "User:"+c.name, "*"
		rule.PermissionType, rule.Operation = permission, operation
		c.send(req)
	}
}

func revokeAll(c *call) {
	resp := c.send(&kmsg.DeleteACLsRequest{Filters: []kmsg.DeleteACLsRequestFilter{{
		Principal: new("User:" + c.name), ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny,
	}}}).(*kmsg.DeleteACLsResponse)
	if len(resp.Results) == 1 && len(resp.Results[0].MatchingACLs) == 0 {
		c.refuse("no ACL matches") // Kafka's API says so without an error
	}
}

// scramSizes has the size of a salted password for SCRAM-SHA-256 and SCRAM-SHA-512.
var scramSizes = map[int8]int{1: 32, 2: 64}

func setPassword(c *call) {
	for mechanism, size := range scramSizes {
		c.send(&kmsg.AlterUserSCRAMCredentialsRequest{Upsertions: []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{{
			Name: c.name, Mechanism: mechanism, Iterations: 4096, Salt: []byte("sixteen bytes..."), SaltedPassword: bytes.Repeat([]byte{1}, size),
		}}})
	}
	c.send(&kmsg.DescribeUserSCRAMCredentialsRequest{Users: []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: c.name}}})
}

func removeUser(c *call) {
	for mechanism := range scramSizes {
		c.send(&kmsg.AlterUserSCRAMCredentialsRequest{Deletions: []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: c.name, Mechanism: mechanism}}})
	}
}

func changeQuota(remove bool) func(*call) {
	return func(c *call) {
		c.send(&kmsg.AlterClientQuotasRequest{Entries: []kmsg.AlterClientQuotasRequestEntry{{
			Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "client-id", Name: &c.name}},
			Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: 1024, Remove: remove}},
		}}})
	}
}

func pushMetrics(c *call) {
	if c.w != nil { // nodes offer these APIs only to clients that connect while there is a subscription
		c.client = c.w.cluster.Client(kgo.DisableClientMetrics())
		if !c.w.state.facts.has(" interval.ms: ") {
			c.refuse("there is no subscription")
		}
	}
	got := c.send(new(kmsg.GetTelemetrySubscriptionsRequest)).(*kmsg.GetTelemetrySubscriptionsResponse)
	c.send(&kmsg.PushTelemetryRequest{ClientInstanceID: got.ClientInstanceID, SubscriptionID: got.SubscriptionID})
}

func describeCluster(c *call) {
	versions := kmsg.NewPtrApiVersionsRequest()
	versions.ClientSoftwareName, versions.ClientSoftwareVersion = "matrix", "1"
	c.send(versions)
	c.send(kmsg.NewPtrDescribeClusterRequest())
	c.send(&kmsg.DescribeQuorumRequest{Topics: []kmsg.DescribeQuorumRequestTopic{
		{Topic: "__cluster_metadata", Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{}}},
	}})
	c.send(new(kmsg.ListConfigResourcesRequest))
	c.send(new(kmsg.DescribeClientQuotasRequest))
}

func unregisterNode(c *call) { c.send(&kmsg.UnregisterBrokerRequest{BrokerID: 4}) }

// raiseLevel asks for the level that the cluster has.
func raiseLevel(c *call) {
	update := kmsg.UpdateFeaturesRequestFeatureUpdate{Feature: kafkaapi.LevelFeature, UpgradeType: 1}
	if c.w != nil {
		update.MaxVersionLevel = int16(c.w.image().Level())
	}
	c.send(&kmsg.UpdateFeaturesRequest{TimeoutMillis: timeoutMillis, FeatureUpdates: []kmsg.UpdateFeaturesRequestFeatureUpdate{update}})
}
