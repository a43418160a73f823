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
	"**APIs**: chronik supports only those in the [table of APIs](kafka-api.md). The others are requests that Apache " +
		"Kafka's brokers send to each other. If a client uses an unsupported API or version, chronik returns " +
		"UNSUPPORTED_VERSION, or closes the connection if that API's response has no error field. Apache Kafka always closes " +
		"the connection.",
	"**Timeouts**: if a request such as Produce or DeleteTopics specifies a timeout of less than " +
		"one second, chronik uses one second, so that it has time to commit the change.",
	"**Features**: chronik has no `metadata.version`. Its equivalent is the [cluster " +
		"level](../operate/upgrade.md), which clients see as the feature `chronik.level`. You " +
		"cannot change the other features individually. A new cluster has `group.version=1`, " +
		"`transaction.version=2`, `share.version=2` and `streams.version=1`.",
	"**Produce**: if a batch has trailing bytes after the end of its gzip, lz4 or snappy stream, chronik stores the " +
		"batch without them. Apache Kafka also accepts the batch, but stores the trailing bytes with it.",
	"**Produce** rejects a batch that has gaps in its offset deltas (INVALID_RECORD); Apache Kafka renumbers " +
		"the records.",
	"**Produce** rejects a batch that is larger than 256 MiB after decompression. Apache Kafka has no such " +
		"limit.",
	"**Produce** stores a gzip batch of several members as one member, because librdkafka reads only the first. " +
		"Apache Kafka stores it unchanged.",
	"**`max.decompressed.message.bytes`** applies only to Produce. In Apache Kafka, stored records above the limit also " +
		"make compaction and lookups by timestamp fail. It is described as read-only, because MirrorMaker would copy it to " +
		"releases that refuse it.",
	"**Produce** responses list at most 128 invalid records per batch. Apache Kafka has no such limit.",
	"**Produce**: if one request lists the same partition twice, chronik appends the batches of both entries and returns " +
		"a result for each. Apache Kafka appends only the last entry's batch.",
	"**Produce**: while an earlier batch may still be retried, a batch that " +
		"[skips sequence numbers](client-state.md#gaps-in-sequence-numbers) gets the retriable NOT_ENOUGH_REPLICAS. " +
		"Apache Kafka returns OUT_OF_ORDER_SEQUENCE_NUMBER, or accepts the batch if it does not know the producer.",
	"**Fetch**: when a consumer is [catching up on a backlog](sizing.md#catch-up-reads) while producers are writing, " +
		"chronik may delay the fetch response, by at most `fetch.max.wait.ms`. Apache Kafka responds immediately.",
	"**Fetch** leaves out the empty batches that compaction keeps, on which KafkaJS, kafka-go, kafka-python and " +
		"aiokafka can fail. If nothing else remains below the end, it returns the last one, so that the consumer's " +
		"position reaches the end; before version 12, only after `fetch.max.wait.ms`. " +
		"kafka-go gets its own offset as the high watermark instead. Apache Kafka returns all of them.",
	"**Fetch** before version 12 lists each of several aborted transactions with the offset of its first batch in " +
		"the response. Apache Kafka sends the offset at which it began, with which KafkaJS can deliver aborted records.",
	"**Tagged fields**: some requests accept extra tagged fields, numbered from 10000, which chronik's commands " +
		"use for dry runs, previews and moves. Your clients do not need them, and Apache Kafka ignores them.",
	"**Static members** of a classic group [cause a rebalance if they return with other " +
		"topics](clients.md#static-members-with-other-topics). Apache Kafka does not rebalance (KAFKA-12759).",
	"**A topic that is deleted and created again** [continues the old topic's leader " +
		"epochs](clients.md#a-topic-that-is-deleted-and-created-again). In Apache Kafka, it begins at 0.",
	"**The switch to `group.protocol=consumer`** also works while librdkafka's `cooperative-sticky` " +
		"assignor leads the classic group. Apache Kafka refuses it with GROUP_ID_NOT_FOUND.",
	"**Partition limit**: a request that would take the cluster beyond `partitions.max` partitions returns " +
		"INVALID_PARTITIONS. Apache Kafka has no such limit.",
	"**CreatePartitions** of `__consumer_offsets` or `__transaction_state` returns POLICY_VIOLATION, because groups and transactions would lose their state; Apache Kafka accepts it.",
	"**Tiered storage** needs no plug-ins: the broker setting `bucket` enables it ([more](../features/tiering.md)). Segments are uploaded as soon as they are closed: `remote.copy.lag.ms` and `remote.copy.lag.bytes` have no effect.",
	"**inter.broker.protocol.version** is a read-only broker setting that names the release of Apache Kafka whose API " +
		"chronik serves, for [tools that look for it](clients.md#mirrormaker-2-and-other-tools). Apache Kafka 4 has no such setting.",
	"**--bootstrap-controller** (KIP-919) fails, because controllers have no endpoints for clients. Use `--bootstrap-server`.",
	"**Topic settings that Apache Kafka lacks**, such as `chronik.search`, are described as read-only, so that MirrorMaker " +
		"[does not copy them](clients.md#mirrormaker-2-and-other-tools). You can still change them, and AlterConfigs keeps those that it omits.",
	"**Broker and group settings that Apache Kafka lacks**, such as `backup.enable`, also survive a " +
		"non-incremental AlterConfigs that omits them. Remove them with IncrementalAlterConfigs.",
	"**min.insync.replicas** defaults to 2 with three or more nodes; Apache Kafka's default is 1. A topic with two replicas " +
		"therefore [refuses acks=all while one of its nodes restarts](nodes.md#minimum-in-sync-replicas).",
	"**min.insync.replicas** has a single default for the whole cluster. If the brokers are configured with different " +
		"values, they all use [the highest](nodes.md#minimum-in-sync-replicas).",
	"**min.insync.replicas**: chronik's cluster-wide dynamic broker configuration lists this setting only if you " +
		"set it there. Apache Kafka adds it automatically when eligible leader replicas (KIP-966) are enabled.",
	"**Configuration changes**: a refused setting cancels the whole change, as in Apache Kafka. MirrorMaker " +
		"only logs that, so its requests, and any non-incremental AlterConfigs of a topic, still apply the valid " +
		"settings, unless one of retention or compaction is refused.",
	"**Metadata** responses stop listing a broker as soon as it is fenced; Apache Kafka keeps listing it for a " +
		"while. chronik makes an exception for clients based on librdkafka: they see the broker for another 9 s, " +
		"because their transactional producers could otherwise hang (librdkafka#5511).",
	"**UnregisterBroker** refuses a broker that is running (INVALID_REQUEST), because it would register again.",
	"**cordoned.log.dirs**, which [keeps new replicas off a broker](nodes.md#cordon-a-node), can only be set " +
		"dynamically. Apache Kafka also accepts the setting in server.properties.",
	"**Cordoned brokers**: an assignment or reassignment that adds a replica to a cordoned broker returns " +
		"INVALID_REPLICA_ASSIGNMENT. Apache Kafka 4.3.1 accepts the request.",
	"**AlterPartitionReassignments**: when you reassign a partition, chronik also [pins the " +
		"partition](nodes.md#placed-replicas) to the brokers that you chose, so that automatic balancing does not " +
		"move it again. To list a topic's pinned partitions, ask DescribeConfigs for `chronik.placed.partitions`.",
	"**AddRaftVoter** ignores the listeners in the request, because the new voter is a broker that has already " +
		"registered its address with the cluster.",
	"**Metadata quorum**: the controller [chooses the voters](nodes.md#voters) " +
		"automatically. Adding or removing a voter yourself overrides the controller's choice " +
		"for that node only.",
	"**group.initial.rebalance.delay.ms** defaults to 100 " +
		"(so that a first consumer starts without a noticeable delay). Apache Kafka's default is 3000.",
	"**Regular expressions**: when a member of a KIP-848 consumer group subscribes with a new pattern, chronik finds the " +
		"matching topics in time for the first heartbeat response. Apache Kafka resolves the pattern asynchronously, so the " +
		"member gets those topics with the next heartbeat.",
	"**Regular expressions**: in a KIP-848 consumer group, a subscription pattern matches an " +
		"internal topic only if it spells out the topic's full name: `^__consumer_offsets$` " +
		"matches, but `__consumer_.*` and `.*` do not. In Apache Kafka, all three match.",
	"**New partitions**: if a partition is created after a group has subscribed to its topic, chronik commits offset 0 " +
		"in that partition for the group. Consumers with `auto.offset.reset=latest` therefore do not skip the partition's " +
		"first records. Apache Kafka commits no offset.",
	"**Empty partitions and new topics** can [get a start offset](clients.md#offsets-that-chronik-stores) " +
		"too, for example a topic that a pattern subscription finds late. In Apache Kafka, they start by " +
		"`auto.offset.reset`.",
	"**After a loss of records**, chronik [lowers committed " +
		"offsets](clients.md#offsets-after-a-loss-of-records) to the first lost one. Apache Kafka leaves " +
		"them, so a group can skip new records.",
	"**Committed offsets** are kept longer. Apache Kafka deletes an unused offset after " +
		"`offsets.retention.minutes` (7 days by default). chronik adds the topic's `retention.ms`, " +
		"which makes 14 days by default. [When offsets expire](client-state.md#when-offsets-expire) " +
		"has the full rules.",
	"**OffsetCommit** versions 2 to 4 can specify a retention time for the offsets. That time applies as in " +
		"Apache Kafka, instead of chronik's longer retention.",
	"**Requests that describe groups or fetch their offsets** return INVALID_REQUEST if they repeat the same " +
		"group more than 100 times. Apache Kafka has no such limit.",
	"**OffsetFetch** returns INVALID_REQUEST if one request asks for the same partition's offset more than 100 " +
		"times. This limit applies only to offsets that were committed with a metadata string. Apache Kafka has no " +
		"such limit.",
	"**Streams groups**: if a member asks to shut down the application, chronik remembers the request across a " +
		"coordinator failover; Apache Kafka forgets it.",
	"**Streams group endpoints**: for interactive queries, the broker tells members " +
		"which partitions each `application.server` address serves. chronik sends one list " +
		"of partitions per address; Apache Kafka sends one per stream thread.",
	"**Streams group size**: if a group has reached its maximum size, chronik still lets an existing member rejoin; " +
		"Apache Kafka refuses the member.",
	"**Streams group topologies**: if two subtopologies read the same topic, chronik returns " +
		"STREAMS_INVALID_TOPOLOGY.",
	"**Share groups** keep their state in `__consumer_offsets`: there is no share coordinator and no topic " +
		"`__share_group_state`.",
	"**Share group acknowledgements**: if chronik cannot commit an acknowledgement within 5 seconds, the " +
		"client gets REQUEST_TIMED_OUT. The acknowledgement may still take effect.",
	"**Transactions**: if a producer sends its next request while the commit or abort " +
		"markers of its previous transaction are still being written, chronik waits for the " +
		"markers. It returns CONCURRENT_TRANSACTIONS only if the wait exceeds 100 ms. Apache " +
		"Kafka returns that error immediately.",
	"**InitProducerId** succeeds even on a broker that has just started; an Apache Kafka broker answers the first such " +
		"requests with COORDINATOR_LOAD_IN_PROGRESS.",
	"**InitProducerId**: if a producer that has been fenced sends its old epoch, chronik " +
		"returns PRODUCER_FENCED, and leaves the newer producer's transaction open. Apache Kafka " +
		"aborts that transaction.",
	"**A commit** of a transaction that has already timed out gets PRODUCER_FENCED from chronik. If the producer " +
		"uses EndTxn v5, Apache Kafka 4.3 returns INVALID_TXN_STATE instead, and that error stops a Kafka Streams " +
		"application (KAFKA-20785).",
	"**Access control**: an ACL for the wildcard resource `*` covers every group or transactional ID, including one " +
		"whose own name begins with `*`. Apache Kafka does not apply wildcard ACLs to such names.",
	"**ACL hosts**: chronik rejects an ACL whose host is a host name, because ACLs are matched only against the " +
		"client's IP address.",
	"**Deny ACLs**: on a node with Kerberos (GSSAPI) enabled, a deny ACL matches user names case-insensitively, so " +
		"an ACL that denies `bob` also denies `BOB`. The reason is that Active Directory lets the same user log in " +
		"under either spelling.",
	"**CreateAcls** refuses the operation TWO_PHASE_COMMIT (INVALID_REQUEST), because transactions with two-phase commit are not supported.",
	"**A listener's keystore and truststore**: chronik can [reload](security.md#key-stores) these files while it " +
		"runs, but you must restart the node to change a file's path or password. Apache Kafka can also change the path " +
		"and password without a restart.",
	"**SASL**: `sasl.enabled.mechanisms` defaults to SCRAM-SHA-256,SCRAM-SHA-512, whereas Apache Kafka defaults to " +
		"GSSAPI.",
	"**Authentication timeout**: with any SASL mechanism, a node disconnects a client that does not authenticate " +
		"within `connections.handshake.max.ms`.",
	"**PLAIN** and **SCRAM** share one set of users. A user can log in with either mechanism, whether the user is stored " +
		"in the cluster or listed in `sasl.jaas.config`. In Apache Kafka, each mechanism has its own users.",
	"**SCRAM**: librdkafka versions before 2.6.1 wrongly repeat a part of the nonce when they log in " +
		"(librdkafka#4895). chronik accepts these logins; Apache Kafka 4 rejects them.",
	"**Kerberos** (GSSAPI) works only with AES keys, and you cannot change the Kerberos settings while a node is " +
		"running.",
	"**OAUTHBEARER**: in chronik, you must set both `sasl.oauthbearer.expected.issuer` and " +
		"`sasl.oauthbearer.expected.audience`. To accept any issuer or any audience, set that setting to `*`. In Apache " +
		"Kafka, both settings are optional, and leaving one unset skips that check.",
	"**Connections**: when you remove a user, chronik closes that user's connections. When an " +
		"OAuth issuer revokes a signing key, chronik closes the connections whose tokens were signed " +
		"with that key. In Apache Kafka, such connections stay open until they reauthenticate.",
	"**Delegation tokens**: when a token expires, chronik closes the connections that logged in with it. Removing a " +
		"user revokes the tokens that the user owns or created. Changing `delegation.token.secret.key` invalidates " +
		"existing tokens; Apache Kafka gives them new HMACs.",
	"**Delegation token owners** must be principals of type User. `allow.everyone.if.no.acl.found` does not give a " +
		"user access to other users' tokens. Without ACLs, those are described without their HMACs.",
	"**CreateDelegationToken**: chronik [limits](security.md#delegation-tokens) the number and size of tokens.",
	"**An overloaded node** [refuses batches](sizing.md#when-a-batch-is-refused) that it cannot store before " +
		"their client times out; Apache Kafka stores them late, and then again when they are retried. The error is " +
		"REQUEST_TIMED_OUT, which clients read as \"perhaps stored\" although the batch was not. So if the retries " +
		"run out, librdkafka reports the records as possibly persisted. An idempotent franz-go producer retries such " +
		"a batch until it is stored, even after its delivery timeout, its retry limit or the end of its context.",
	"**Quotas** throttle a client for at most 30 seconds at a time; in Apache Kafka, throttle time has no limit. If " +
		"a producer is so far over its quota that it would have to wait longer, chronik rejects its request with " +
		"REQUEST_TIMED_OUT, which producers retry, and connections that share the quota take turns. " +
		"Removing a quota ends any throttling that is in progress.",
	"**Quotas** on the connection rate must name an IP address; Apache Kafka also accepts a host name, and " +
		"resolves it.",
	"**A connection that exceeds the connection rate quota** is closed immediately. Apache Kafka waits until " +
		"the quota allows that address to connect again, and then closes the connection.",
	"**Client telemetry** needs no plug-in. Nodes advertise the telemetry APIs while the cluster has at least one " +
		"[client metrics subscription](monitoring.md#client-metrics).",
	"**Telemetry requests**: a client that matches no metrics subscription may send them at " +
		"any rate. A client that matches a subscription gets THROTTLING_QUOTA_EXCEEDED if it " +
		"does not wait for its push interval.",
	"**A client instance ID** for telemetry stays valid across reconnects. If two principals send " +
		"the same ID, the node treats them as two separate clients.",
	"**PushTelemetry** returns TELEMETRY_TOO_LARGE if the metrics exceed `telemetry.max.bytes`, " +
		"either before or after decompression.",
	"**GetTelemetrySubscriptions**: a subscription to all metrics (`*`) also works with " +
		"franz-go clients. franz-go does not understand `*`, so the node sends it an empty " +
		"prefix, which matches every metric name.",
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
