package kafkaapi

import "github.com/twmb/franz-go/pkg/kmsg"

// Key is a row of the table of APIs.
type Key struct {
	Key        int16
	MinVersion int16 // as advertised by ApiVersions
	MaxVersion int16
	handle     handler
	lane       Lane
}

// Name returns Kafka's name of the API.
func (k *Key) Name() string { return kmsg.NameForKey(k.Key) }

// table declares each API, in the order of the keys: its versions and its handler. ApiVersions, the
// version checks and docs/reference/kafka-api.md are derived from the table. The handlers check the
// permissions, and TestAsks compares them with the list in package testing/rights. An API whose
// answer can be far larger than its request has a lane; see answers.go.
//
// Produce is advertised from version 0, because old librdkafka disables compression otherwise
// (KAFKA-18659). The server responds to versions below 3 with UNSUPPORTED_VERSION.
var table = []Key{
	api(kmsg.Produce, 0, 13, (*Handlers).produce),
	api(kmsg.Fetch, 4, 18, (*Handlers).fetch),
	api(kmsg.ListOffsets, 1, 11, inReply((*Handlers).listOffsets)),
	api(kmsg.Metadata, 0, 13, locating(inReply((*Handlers).metadata))).in(ClientLane),
	api(kmsg.OffsetCommit, 2, 10, (*Handlers).offsetCommit),
	api(kmsg.OffsetFetch, 1, 10, (*Handlers).offsetFetch).sized(ClientLane, offsetsBytes),
	api(kmsg.FindCoordinator, 0, 6, locating(inReply((*Handlers).findCoordinator))),
	api(kmsg.JoinGroup, 0, 9, (*Handlers).joinGroup),
	api(kmsg.Heartbeat, 0, 4, (*Handlers).heartbeat),
	api(kmsg.LeaveGroup, 0, 5, (*Handlers).leaveGroup),
	api(kmsg.SyncGroup, 0, 5, (*Handlers).syncGroup),
	api(kmsg.DescribeGroups, 0, 6, (*Handlers).describeGroups).sized(ToolLane, groupsBytes),
	api(kmsg.ListGroups, 0, 5, (*Handlers).listGroups).sized(ToolLane, groupListBytes),
	api(kmsg.SASLHandshake, 0, 1, onRead((*Handlers).saslHandshake)),
	api(kmsg.ApiVersions, 0, 5, (*Handlers).apiVersions),
	api(kmsg.CreateTopics, 2, 7, inReply((*Handlers).createTopics)).in(ToolLane),
	api(kmsg.DeleteTopics, 1, 6, inReply((*Handlers).deleteTopics)),
	api(kmsg.DeleteRecords, 0, 2, inReply((*Handlers).deleteRecords)),
	api(kmsg.InitProducerID, 0, 5, inReply((*Handlers).initProducerID)),
	api(kmsg.OffsetForLeaderEpoch, 2, 4, inReply((*Handlers).offsetForLeaderEpoch)),
	api(kmsg.AddPartitionsToTxn, 0, 5, adding((*Handlers).addPartitionsToTxn)),
	api(kmsg.AddOffsetsToTxn, 0, 4, adding(inReply((*Handlers).addOffsetsToTxn))),
	api(kmsg.EndTxn, 0, 5, (*Handlers).endTxn),
	api(kmsg.WriteTxnMarkers, 1, 2, (*Handlers).writeTxnMarkers),
	api(kmsg.TxnOffsetCommit, 0, 6, inReply((*Handlers).txnOffsetCommit)),
	api(kmsg.DescribeACLs, 1, 3, inReply((*Handlers).describeACLs)).sized(ToolLane, aclsBytes),
	api(kmsg.CreateACLs, 1, 3, inReply((*Handlers).createACLs)),
	api(kmsg.DeleteACLs, 1, 3, inReply((*Handlers).deleteACLs)).sized(ToolLane, aclsBytes),
	api(kmsg.DescribeConfigs, 1, 4, inReply((*Handlers).describeConfigs)).sized(ToolLane, configsBytes),
	api(kmsg.AlterConfigs, 0, 2, inReply((*Handlers).alterConfigs)),
	api(kmsg.AlterReplicaLogDirs, 1, 2, inReply((*Handlers).alterReplicaLogDirs)),
	api(kmsg.DescribeLogDirs, 1, 5, (*Handlers).describeLogDirs).sized(ToolLane, logDirsBytes),
	api(kmsg.SASLAuthenticate, 0, 2, onRead((*Handlers).saslAuthenticate)),
	api(kmsg.CreatePartitions, 0, 3, inReply((*Handlers).createPartitions)),
	api(kmsg.CreateDelegationToken, 1, 3, inReply((*Handlers).createDelegationToken)),
	api(kmsg.RenewDelegationToken, 1, 2, inReply((*Handlers).renewDelegationToken)),
	api(kmsg.ExpireDelegationToken, 1, 2, inReply((*Handlers).expireDelegationToken)),
	api(kmsg.DescribeDelegationToken, 1, 3, inReply((*Handlers).describeDelegationToken)),
	api(kmsg.DeleteGroups, 0, 3, (*Handlers).deleteGroups),
	api(kmsg.ElectLeaders, 0, 2, inReply((*Handlers).electLeaders)),
	api(kmsg.IncrementalAlterConfigs, 0, 1, inReply((*Handlers).incrementalAlterConfigs)),
	api(kmsg.AlterPartitionAssignments, 0, 1, inReply((*Handlers).alterPartitionReassignments)),
	api(kmsg.ListPartitionReassignments, 0, 0, inReply((*Handlers).listPartitionReassignments)),
	api(kmsg.OffsetDelete, 0, 0, inReply((*Handlers).offsetDelete)),
	api(kmsg.DescribeClientQuotas, 0, 1, inReply((*Handlers).describeClientQuotas)).sized(ToolLane, quotasBytes),
	api(kmsg.AlterClientQuotas, 0, 1, inReply((*Handlers).alterClientQuotas)),
	api(kmsg.DescribeUserSCRAMCredentials, 0, 0, inReply((*Handlers).describeUserScramCredentials)).
		sized(ToolLane, usersBytes),
	api(kmsg.AlterUserSCRAMCredentials, 0, 0, inReply((*Handlers).alterUserScramCredentials)),
	api(kmsg.DescribeQuorum, 0, 2, inReply((*Handlers).describeQuorum)),
	api(kmsg.UpdateFeatures, 0, 2, inReply((*Handlers).updateFeatures)),
	api(kmsg.DescribeCluster, 0, 2, inReply((*Handlers).describeCluster)),
	api(kmsg.DescribeProducers, 0, 0, inReply((*Handlers).describeProducers)).sized(ToolLane, producersBytes),
	api(kmsg.UnregisterBroker, 0, 0, inReply((*Handlers).unregisterBroker)),
	api(kmsg.DescribeTransactions, 0, 0, (*Handlers).describeTransactions).sized(ToolLane, transactionsBytes),
	api(kmsg.ListTransactions, 0, 2, (*Handlers).listTransactions).sized(ToolLane, transactionListBytes),
	api(kmsg.ConsumerGroupHeartbeat, 0, 1, (*Handlers).consumerGroupHeartbeat),
	api(kmsg.ConsumerGroupDescribe, 0, 1, (*Handlers).consumerGroupDescribe).sized(ToolLane, groupsBytes),
	api(kmsg.GetTelemetrySubscriptions, 0, 0, onRead((*Handlers).getTelemetrySubscriptions)),
	api(kmsg.PushTelemetry, 0, 0, onRead((*Handlers).pushTelemetry)),
	api(kmsg.ListConfigResources, 0, 1, onRead((*Handlers).listConfigResources)).sized(ToolLane, configResourcesBytes),
	api(kmsg.DescribeTopicPartitions, 0, 0, inReply((*Handlers).describeTopicPartitions)),
	api(kmsg.ShareGroupHeartbeat, 1, 1, (*Handlers).shareGroupHeartbeat),
	api(kmsg.ShareGroupDescribe, 1, 1, inReply((*Handlers).shareGroupDescribe)).sized(ToolLane, groupsBytes),
	api(kmsg.ShareFetch, 1, 2, (*Handlers).shareFetch),
	api(kmsg.ShareAcknowledge, 1, 2, inReply((*Handlers).shareAcknowledge)),
	api(kmsg.AddRaftVoter, 0, 1, inReply((*Handlers).addRaftVoter)),
	api(kmsg.RemoveRaftVoter, 0, 0, inReply((*Handlers).removeRaftVoter)),
	api(kmsg.StreamsGroupHeartbeat, 0, 1, (*Handlers).streamsGroupHeartbeat),
	api(kmsg.StreamsGroupDescribe, 0, 1, (*Handlers).streamsGroupDescribe).sized(ToolLane, groupsBytes),
	api(kmsg.DescribeShareGroupOffsets, 0, 1, inReply((*Handlers).describeShareGroupOffsets)).
		sized(ToolLane, groupsBytes),
	api(kmsg.AlterShareGroupOffsets, 0, 0, inReply((*Handlers).alterShareGroupOffsets)),
	api(kmsg.DeleteShareGroupOffsets, 0, 0, inReply((*Handlers).deleteShareGroupOffsets)),
	api(kmsg.StreamsGroupTopologyDescriptionUpdate, 0, 0, onRead((*Handlers).streamsGroupTopologyDescriptionUpdate)),
}

func api(key kmsg.Key, minVersion, maxVersion int16, h handler) Key {
	return Key{Key: key.Int16(), MinVersion: minVersion, MaxVersion: maxVersion, handle: h}
}

// Table returns all APIs, sorted by key.
func Table() []Key { return table }

// Lookup returns the advertised versions of a key. ok is false for an unknown key.
func (h *Handlers) Lookup(key int16) (minVersion, maxVersion int16, ok bool) {
	if k := lookup(key); k != nil {
		return k.MinVersion, k.MaxVersion, true
	}
	return 0, 0, false
}

// NewestVersion returns the newest version of an API; -1 for an unknown key.
func NewestVersion(key int16) int16 {
	if k := lookup(key); k != nil {
		return k.MaxVersion
	}
	return -1
}

func lookup(key int16) *Key {
	if key < 0 || int(key) >= len(byKey) || byKey[key] == 0 {
		return nil
	}
	return &table[byKey[key]-1]
}

var byKey = func() (index [128]uint8) {
	for i := range table {
		index[table[i].Key] = uint8(i + 1)
	}
	return index
}()
