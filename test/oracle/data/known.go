package data

import "chronik/test/oracle/pair"

// Known lists the intended differences from Apache Kafka; docs/reference/compatibility.md is
// generated from it.
var Known = []pair.Difference{
	{Asked: `^Produce .*"Records":null`, Field: `: "no answer: timeout after .*`,
		Why: "**Produce** with null records returns INVALID_RECORD; Apache Kafka never responds."},
	{Asked: `^Produce `, Field: `Topics.Partitions.(ErrorCode: -1, not (76|87)|LogStartOffset: -1, not 0)`,
		Why: "**Produce** returns UNSUPPORTED_COMPRESSION_TYPE for an unknown codec and " +
			"INVALID_RECORD if decompression fails; Apache Kafka returns UNKNOWN_SERVER_ERROR for both."},
	{Asked: `^Fetch .*"MaxBytes":-1`, Field: `Topics.Partitions.(ErrorCode: -1, not 0|HighWatermark: ` +
		`-1, not \d+|LastStableOffset: -1, not \d+|LogStartOffset: -1, not \d+|RecordBatches: .*)`,
		Why: "**Fetch** treats a negative maximum size as 0 and returns one batch; Apache Kafka returns UNKNOWN_SERVER_ERROR."},
	{Asked: `^Fetch .*"PartitionMaxBytes":-5`, Field: `Topics.Partitions.(ErrorCode: ` +
		`-1, not 0|HighWatermark: -1, not \d+|LastStableOffset: -1, not \d+|LogStartOffset: -1, not \d+)`,
		Why: "**Fetch** treats a negative maximum size as 0 and returns one batch; Apache Kafka returns UNKNOWN_SERVER_ERROR."},
	{Asked: `^Fetch .*"PartitionMaxBytes":700`, Field: `Topics.Partitions.RecordBatches: \[.*"and \d+ bytes"\], not .*`,
		Why: "**Fetch** returns only whole batches; Apache Kafka truncates the last one at the maximum size, and clients discard it."},
	{Asked: `^Fetch v\d+ .*"ReplicaID":5`, Field: `: "no answer: connection closed", not .*|Brokers: null, not .*`,
		Why: "**Fetch**: if the request's replica ID names a broker that has no replica of the partition, chronik returns " +
			"NOT_LEADER_OR_FOLLOWER with the leader's address. Apache Kafka closes the connection or omits the address, " +
			"depending on the request version."},
	{Asked: `^Fetch .*"MinBytes":100000,"MaxBytes":1048576`, Field: `Waited: true, not false`,
		Why: "**Fetch**: when all fetched partitions are idle, chronik immediately returns the available records, even if they total less " +
			"than `fetch.min.bytes`. Idle means that the last write was at least 4 × `fetch.max.wait.ms` ago, for example 2 " +
			"s ago if the setting is 500 ms. Apache Kafka waits for more data."},
}
