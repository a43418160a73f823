package oracle

import (
	"bytes"
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"chronik/test/oracle/access"
	"chronik/test/oracle/admin"
	"chronik/test/oracle/data"
	"chronik/test/oracle/groups"
	"chronik/test/oracle/pair"
	"chronik/test/oracle/shares"
	"chronik/test/oracle/transactions"
)

var update = flag.Bool("update", false, "write docs/reference/compatibility.md")

// notCompared are differences that the requests do not show.
var notCompared = []string{
	"**Timeouts** in requests are raised to at least one second, to leave time for the change to be committed.",
	"**Topics** beyond `partitions.max` partitions return INVALID_PARTITIONS; Apache Kafka has no such limit.",
	"**CreatePartitions** of `__consumer_offsets` or `__transaction_state` returns POLICY_VIOLATION, because groups and transactions would lose their state; Apache Kafka accepts it.",
	"**Tiered storage** needs no plug-ins: the broker setting `bucket` enables it ([more](../features/tiering.md)). Segments are uploaded as soon as they are closed: `remote.copy.lag.ms` and `remote.copy.lag.bytes` have no effect.",
	"**Features**: there is no `metadata.version`. Its counterpart is the [cluster level](../operate/upgrade.md), the feature `chronik.level`, which determines the other features. `group.version` is always 1. Level 1 adds `transaction.version` 2, and level 11 adds `share.version` 2 and `streams.version` 1.",
	"**UnregisterBroker** refuses a broker that is running (INVALID_REQUEST), because it would register again.",
	"**cordoned.log.dirs** can only be set dynamically ([more](nodes.md#cordon-a-node)); Apache Kafka also accepts it in server.properties. Assignments and reassignments that add a replica to a cordoned broker return INVALID_REPLICA_ASSIGNMENT; Apache Kafka 4.3.1 accepts them.",
	"**AlterPartitionReassignments** accepts the expected partition epoch in the tagged field 10000 (INT32), which `chronik topic alter --replicas` sets. A mismatch returns INVALID_UPDATE_VERSION. Apache Kafka ignores the field.",
	"**AlterPartitionReassignments** [pins a partition](nodes.md#placed-replicas), so that automatic balancing leaves it alone, unless the request has the tagged field 10000. The empty tagged field 10001 unpins the partition instead of moving it; Apache Kafka ignores it. To list a topic's pinned partitions, ask DescribeConfigs for `chronik.placed.partitions`.",
	"**Produce**, **InitProducerId**, **CreateAcls** and **DeleteTopics** accept an extra tagged field, 10001, which `--dry-run` uses to validate a change without applying it. Apache Kafka ignores it.",
	"**ListOffsets** accepts an empty tagged field, 10000, which caps the result at the first record that a share group [still protects from retention](queues.md#retention). Apache Kafka ignores it.",
	"**AddRaftVoter** ignores the voter's listeners: the broker has registered its address. The controller chooses the quorum's " +
		"voters automatically until you add or remove one yourself.",
	"**Transactions**: while the markers of a transaction are written, the producer's next request waits for up to 100 ms; Apache Kafka returns CONCURRENT_TRANSACTIONS at once.",
	"**InitProducerId** with an old epoch returns PRODUCER_FENCED even while a transaction is open; Apache Kafka aborts the transaction.",
	"**A commit** after the transaction's timeout returns PRODUCER_FENCED; with EndTxn v5, Apache Kafka 4.3 returns INVALID_TXN_STATE, which stops a Kafka Streams application (KAFKA-20785).",
	"**min.insync.replicas** is not set in the brokers' dynamic defaults; Apache Kafka sets it when it enables eligible leader replicas.",
	"**min.insync.replicas** has one default for the cluster: if the brokers differ, [the highest](nodes.md#minimum-in-sync-replicas) applies.",
	"**A refused configuration change** still applies its valid settings, and the error says so " +
		"([exceptions](../internals/decisions/refused-configuration.md)); Apache Kafka applies none.",
	"**A listener's keystore and truststore** can be [reloaded](security.md#key-stores), but a new path or password needs a restart; " +
		"Apache Kafka changes them dynamically.",
	"**Metadata** keeps listing a fenced broker for 9 s, but only to librdkafka-based clients, whose transactional producers need that to find a group's new coordinator; Apache Kafka does so for all clients.",
	"**Fetch** of a [backlog](sizing.md#catch-up-reads) may be delayed within `fetch.max.wait.ms` while producers write; Apache Kafka responds at once.",
	"**Produce** drops bytes after the end of a gzip, lz4 or snappy stream; Apache Kafka ignores them, too, but stores them.",
	"**Produce** rejects batches with gaps in their offset deltas (INVALID_RECORD) and those larger than 256 MiB after decompression, and reports at most 128 invalid records per batch; Apache Kafka renumbers the records and has no such limits.",
	"**Produce** appends all batches for a partition that a request names twice, and answers for each; Apache Kafka appends only the last one.",
	"**Requests that describe groups or fetch their offsets** may repeat the same group, or the same offset with metadata, at most 100 times (INVALID_REQUEST beyond that); Apache Kafka has no limit.",
	"**group.initial.rebalance.delay.ms** is 100 by default ([why](../internals/decisions/group-initial-rebalance-delay.md)); in Apache Kafka 3000.",
	"**Streams groups** remember a shutdown request across a coordinator failover; Apache Kafka forgets it. They return one " +
		"partition list for all threads with the same endpoint; Apache Kafka returns one per thread. They let an existing member " +
		"rejoin a full group; Apache Kafka refuses it. A topic that two subtopologies read returns STREAMS_INVALID_TOPOLOGY.",
	"**Regular expressions** of consumer groups (KIP-848) take effect with the first response; Apache Kafka resolves new ones asynchronously, and their topics arrive with the next heartbeat.",
	"**Regular expressions** of consumer groups (KIP-848) match an internal topic only if they name it (`^__consumer_offsets$`); with Apache Kafka's coordinator `.*` also consumes `__consumer_offsets`.",
	"**Partitions** that are created after a group subscribed to their topic have the committed offset 0, so that consumers with `auto.offset.reset=latest` skip no records; Apache Kafka commits none ([more](../internals/format/consumer-offsets.md#new-partitions)).",
	"**Share groups** keep their state in `__consumer_offsets`: there is no share coordinator and no topic `__share_group_state`. An acknowledgement that is not committed within 5 seconds returns REQUEST_TIMED_OUT, and may still take effect.",
	"**Committed offsets** expire `offsets.retention.minutes` after the records that they point to have expired, not after the group's last use. A retention time in the commit itself (OffsetCommit 2 to 4) applies as in Kafka.",
	"**InitProducerId** works from the start; Apache Kafka returns COORDINATOR_LOAD_IN_PROGRESS to the first requests after its start.",
	"**Access control** applies rules for `*` also to groups and transactional IDs whose names begin with a star; Apache Kafka ignores them there. Host names in rules are rejected, because only addresses match.",
	"**Quotas** throttle a client for at most 30 seconds at a time, and removing the quota ends the throttling. A producer that is further over its quota gets REQUEST_TIMED_OUT. In Apache Kafka, throttle time has no limit.",
	"**Connections** are closed when their user is removed or their token's signing key is revoked; in Apache Kafka, they stay open until they reauthenticate.",
	"**Quotas** of IP addresses accept no host names, and connections above the rate are closed at once; Apache Kafka resolves names, and closes these connections when the address may connect again.",
	"**Deny ACLs** ignore the letter case of user names on nodes with GSSAPI, because Active Directory does.",
	"**CreateAcls** refuses the operation TWO_PHASE_COMMIT (INVALID_REQUEST), because transactions with two-phase commit are not supported.",
	"**Delegation tokens**: a token's connections are closed when it expires, and a token is revoked when its owner or creator is removed. `allow.everyone.if.no.acl.found` does not apply to other users' tokens. An owner must have the type User. A new secret invalidates tokens; Apache Kafka gives them new HMACs. Their number and size are [limited](security.md#delegation-tokens).",
	"**SASL**: Kerberos (GSSAPI) needs AES keys, and its settings cannot change at run time. `sasl.enabled.mechanisms` is SCRAM-SHA-256,SCRAM-SHA-512 by default; in Apache Kafka GSSAPI. Clients that do not authenticate within `connections.handshake.max.ms` are disconnected.",
	"**PLAIN** and **SCRAM** have the same users: those of the cluster and those in `sasl.jaas.config`; in Apache Kafka, each mechanism has its own.",
	"**SCRAM** works with librdkafka before 2.6.1, which repeats a part of the nonce (librdkafka#4895); Apache Kafka 4 refuses it.",
	"**OAUTHBEARER** requires `sasl.oauthbearer.expected.issuer` and `sasl.oauthbearer.expected.audience`, where `*` accepts any value; Apache Kafka checks them only if they are set.",
	"**Client telemetry** needs no plug-in, and is advertised while the cluster has a " +
		"[subscription](monitoring.md#client-metrics). A client that matches no subscription is not throttled. A client instance ID " +
		"stays valid across reconnects, and only one principal can use it. Subscriptions are matched against the client at every " +
		"request. Metrics that are too large after decompression return TELEMETRY_TOO_LARGE. To request all metrics from franz-go, the " +
		"node sends an empty prefix instead of `*`.",
	"**APIs** that are not in the [table of APIs](kafka-api.md) are not supported: they are requests between brokers. An unsupported API or version returns UNSUPPORTED_VERSION if the response has a field for an error, otherwise the connection is closed; Apache Kafka always closes it.",
}

// TestDocs checks that docs/reference/compatibility.md is current. The page is generated from the
// tables of differences, which `make oracle` verifies.
func TestDocs(t *testing.T) {
	const file = "../../docs/reference/compatibility.md"
	want := page()
	if *update {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if have, err := os.ReadFile(file); err != nil || !bytes.Equal(have, []byte(want)) {
		t.Errorf("%s is stale (%v): run make docs", file, err)
	}
}

func page() string {
	var b strings.Builder
	b.WriteString(`# Compatibility with Apache Kafka

<!-- Generated by "make docs" from the tables of differences in test/oracle. -->

This page lists the known differences between chronik and Apache Kafka. ` + "`make oracle`" + ` compares every
[API key and version](kafka-api.md) with Apache Kafka 4.3.1, field by field, for valid and invalid
input. That test keeps this page current: it fails on an unlisted difference, or if a listed one no
longer occurs. Only [the last section](#not-covered-by-the-comparison) is not checked in this way.
`)
	for _, section := range []struct {
		title string
		known []pair.Difference
	}{{"Records", data.Known}, {"Topics, configuration, cluster", admin.Known}, {"Groups", slices.Concat(groups.Known, groups.KnownNext, groups.KnownStreams)}, {"Share groups", shares.Known}, {"Transactions", transactions.Known}, {"Access control, users, quotas", slices.Concat(access.Known, access.Refusals)}} {
		b.WriteString("\n## " + section.title + "\n\n")
		if len(section.known) == 0 {
			b.WriteString("No known differences.\n")
		}
		said := map[string]bool{}
		for _, d := range section.known {
			if !said[d.Why] {
				b.WriteString("- " + d.Why + "\n")
			}
			said[d.Why] = true
		}
	}
	b.WriteString("\n## Not covered by the comparison\n\n")
	for _, line := range notCompared {
		b.WriteString("- " + line + "\n")
	}
	return b.String()
}
