package rights

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
)

// Right is an operation on a type of resource.
type Right struct {
	Operation acl.Operation
	Resource  acl.Resource
}

// Of returns the permissions that an API may check. A request may need only some of them, and one
// on the cluster often replaces one on a topic or group; Apache Kafka's handler is the reference.
func Of(key int16) []Right { return byAPI[kmsg.Key(key)] }

// byAPI lacks the APIs that need no permission: those that precede or are part of authentication,
// changes of a token, which names who may change it, and a client's requests about its own metrics.
var byAPI = map[kmsg.Key][]Right{
	kmsg.Produce:     {{acl.Write, acl.Topic}, {acl.Write, acl.TransactionalID}},
	kmsg.Fetch:       {{acl.Read, acl.Topic}},
	kmsg.ListOffsets: {{acl.Describe, acl.Topic}},
	kmsg.Metadata: {
		{acl.Describe, acl.Topic}, {acl.Create, acl.Topic}, {acl.Create, acl.Cluster},
		{acl.Describe, acl.Cluster},
	},
	kmsg.OffsetCommit:    {{acl.Read, acl.Group}, {acl.Read, acl.Topic}},
	kmsg.OffsetFetch:     {{acl.Describe, acl.Group}, {acl.Describe, acl.Topic}},
	kmsg.FindCoordinator: {{acl.Describe, acl.Group}, {acl.Describe, acl.TransactionalID}},
	kmsg.JoinGroup:       {{acl.Read, acl.Group}},
	kmsg.Heartbeat:       {{acl.Read, acl.Group}},
	kmsg.LeaveGroup:      {{acl.Read, acl.Group}},
	kmsg.SyncGroup:       {{acl.Read, acl.Group}},
	kmsg.DescribeGroups:  {{acl.Describe, acl.Group}},
	kmsg.ListGroups:      {{acl.Describe, acl.Group}, {acl.Describe, acl.Cluster}},
	kmsg.CreateTopics: {
		{acl.Create, acl.Topic}, {acl.Create, acl.Cluster}, {acl.DescribeConfigs, acl.Topic},
		{acl.Describe, acl.Topic}, {acl.Read, acl.Topic},
	},
	kmsg.DeleteTopics: {
		{acl.Describe, acl.Topic}, {acl.Delete, acl.Topic}, {acl.Delete, acl.Cluster},
	},
	kmsg.DeleteRecords: {{acl.Delete, acl.Topic}},
	kmsg.InitProducerID: {
		{acl.Write, acl.TransactionalID}, {acl.IdempotentWrite, acl.Cluster}, {acl.Write, acl.Topic},
	},
	kmsg.OffsetForLeaderEpoch: {{acl.Describe, acl.Topic}, {acl.ClusterAction, acl.Cluster}},
	kmsg.AddPartitionsToTxn: {
		{acl.Write, acl.TransactionalID}, {acl.Write, acl.Topic}, {acl.ClusterAction, acl.Cluster},
	},
	kmsg.AddOffsetsToTxn: {{acl.Write, acl.TransactionalID}, {acl.Read, acl.Group}},
	kmsg.EndTxn:          {{acl.Write, acl.TransactionalID}},
	kmsg.WriteTxnMarkers: {{acl.Alter, acl.Cluster}, {acl.ClusterAction, acl.Cluster}},
	kmsg.TxnOffsetCommit: {
		{acl.Write, acl.TransactionalID}, {acl.Read, acl.Group}, {acl.Read, acl.Topic},
	},
	kmsg.DescribeACLs: {{acl.Describe, acl.Cluster}},
	kmsg.CreateACLs:   {{acl.Alter, acl.Cluster}},
	kmsg.DeleteACLs:   {{acl.Alter, acl.Cluster}},
	kmsg.DescribeConfigs: {
		{acl.DescribeConfigs, acl.Topic}, {acl.DescribeConfigs, acl.Group}, {acl.DescribeConfigs, acl.Cluster},
		{acl.Describe, acl.Cluster},
	},
	// Describe is needed to set a dead-letter topic, and Alter to set super.users or
	// advertised.listeners.
	kmsg.AlterConfigs: {
		{acl.AlterConfigs, acl.Topic}, {acl.AlterConfigs, acl.Group}, {acl.Describe, acl.Topic},
		{acl.AlterConfigs, acl.Cluster}, {acl.Alter, acl.Cluster},
	},
	kmsg.AlterReplicaLogDirs:     {{acl.Alter, acl.Cluster}},
	kmsg.DescribeLogDirs:         {{acl.Describe, acl.Cluster}},
	kmsg.CreatePartitions:        {{acl.Alter, acl.Topic}},
	kmsg.CreateDelegationToken:   {{acl.CreateTokens, acl.User}},
	kmsg.DescribeDelegationToken: {{acl.Describe, acl.DelegationToken}, {acl.DescribeTokens, acl.User}},
	kmsg.DeleteGroups:            {{acl.Delete, acl.Group}},
	kmsg.ElectLeaders:            {{acl.Alter, acl.Cluster}},
	kmsg.IncrementalAlterConfigs: {
		{acl.AlterConfigs, acl.Topic}, {acl.AlterConfigs, acl.Group}, {acl.Describe, acl.Topic},
		{acl.AlterConfigs, acl.Cluster}, {acl.Alter, acl.Cluster},
	},
	kmsg.AlterPartitionAssignments:    {{acl.Alter, acl.Cluster}},
	kmsg.ListPartitionReassignments:   {{acl.Describe, acl.Cluster}},
	kmsg.OffsetDelete:                 {{acl.Delete, acl.Group}, {acl.Read, acl.Topic}},
	kmsg.DescribeClientQuotas:         {{acl.DescribeConfigs, acl.Cluster}},
	kmsg.AlterClientQuotas:            {{acl.AlterConfigs, acl.Cluster}},
	kmsg.DescribeUserSCRAMCredentials: {{acl.Describe, acl.Cluster}},
	kmsg.AlterUserSCRAMCredentials:    {{acl.Alter, acl.Cluster}},
	kmsg.DescribeQuorum:               {{acl.Describe, acl.Cluster}},
	kmsg.UpdateFeatures:               {{acl.Alter, acl.Cluster}},
	kmsg.DescribeCluster:              {{acl.Describe, acl.Cluster}},
	kmsg.DescribeProducers:            {{acl.Read, acl.Topic}},
	kmsg.UnregisterBroker:             {{acl.Alter, acl.Cluster}},
	kmsg.DescribeTransactions:         {{acl.Describe, acl.TransactionalID}, {acl.Describe, acl.Topic}},
	kmsg.ListTransactions:             {{acl.Describe, acl.TransactionalID}},
	kmsg.ConsumerGroupHeartbeat:       {{acl.Read, acl.Group}, {acl.Describe, acl.Topic}},
	kmsg.ConsumerGroupDescribe:        {{acl.Describe, acl.Group}, {acl.Describe, acl.Topic}},
	kmsg.ListConfigResources:          {{acl.DescribeConfigs, acl.Cluster}},
	kmsg.DescribeTopicPartitions:      {{acl.Describe, acl.Topic}},
	kmsg.ShareGroupHeartbeat:          {{acl.Read, acl.Group}, {acl.Describe, acl.Topic}},
	kmsg.ShareGroupDescribe:           {{acl.Describe, acl.Group}, {acl.Describe, acl.Topic}},
	kmsg.ShareFetch:                   {{acl.Read, acl.Group}, {acl.Read, acl.Topic}},
	kmsg.ShareAcknowledge:             {{acl.Read, acl.Group}, {acl.Read, acl.Topic}},
	kmsg.AddRaftVoter:                 {{acl.Alter, acl.Cluster}},
	kmsg.RemoveRaftVoter:              {{acl.Alter, acl.Cluster}},
	kmsg.StreamsGroupHeartbeat: {
		{acl.Read, acl.Group}, {acl.Describe, acl.Topic}, {acl.Create, acl.Topic},
		{acl.Create, acl.Cluster},
	},
	kmsg.StreamsGroupDescribe:                  {{acl.Describe, acl.Group}, {acl.Describe, acl.Topic}},
	kmsg.DescribeShareGroupOffsets:             {{acl.Describe, acl.Group}, {acl.Describe, acl.Topic}},
	kmsg.AlterShareGroupOffsets:                {{acl.Read, acl.Group}, {acl.Read, acl.Topic}},
	kmsg.DeleteShareGroupOffsets:               {{acl.Delete, acl.Group}, {acl.Read, acl.Topic}},
	kmsg.StreamsGroupTopologyDescriptionUpdate: {{acl.Read, acl.Group}},
}
