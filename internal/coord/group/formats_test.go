package group

import (
	"bytes"
	"fmt"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
	"chronik/test/lib/golden"
)

// Records have the bytes in format-consumer-offsets.md, and a replayed record is
// written with the same bytes.
func TestFormats(t *testing.T) {
	text := func(s string) *string { return &s }
	m := newMachine(&Limits{}, noTopics, new(int))
	stored := map[string]coordinator.Record{}
	check := func(name string, r coordinator.Record) {
		t.Helper()
		r = coordinator.Record{Key: golden.Check(t, name+", key", r.Key), Value: golden.Check(t, name+", value", r.Value)}
		stored[name] = r
		if err := m.Replay(coordinator.Replayed{Record: r, ProducerID: kafka.NoProducerID}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	again := func(name string, r coordinator.Record) {
		t.Helper()
		if want := stored[name]; !bytes.Equal(r.Key, want.Key) || !bytes.Equal(r.Value, want.Value) {
			t.Errorf("%s is written as %x %x after a replay", name, r.Key, r.Value)
		}
	}

	g := newClassic("classic", 1_700_000_000_000)
	g.protocolType, g.protocol, g.generation, g.leader = "consumer", text("range"), 7, "member"
	g.members = []*member{{id: "member", instance: text("instance"), clientID: "client", clientHost: "/127.0.0.1", rebalanceTimeout: 300_000, sessionTimeout: 45_000,
		protocolType: "consumer", protocols: []protocol{{"range", []byte("subscription")}}, assignment: []byte("assignment")}}
	check("2 classic group", groupRecord(g))
	check("2 empty group", emptyGroupRecord(newClassic("empty", 1_700_000_000_000)))
	c := committed{offset: 1 << 33, commitTime: 1_700_000_000_000, expireTime: -1, metadata: "metadata", topicID: kafka.TopicID{1, 15: 2}, partition: 3, leaderEpoch: 4}
	c.asOf = kafka.NoLeaderEpoch
	check("1 offset", offsetRecord("classic", "topic", &c))
	c.partition, c.marked, c.asOf = 4, true, 258
	check("1 marked offset with the partition's leader epoch", offsetRecord("classic", "topic", &c))
	expires := committed{offset: 5, commitTime: 1_700_000_000_000, expireTime: 1_800_000_000_000, partition: 6, leaderEpoch: kafka.NoLeaderEpoch}
	check("1 offset that expires", offsetRecord("classic", "topic", &expires))

	topic := kafka.TopicID{9, 15: 8}
	cg := newConsumerGroup("consumer")
	cg.epoch, cg.targetEpoch, cg.hash = 8, 7, 1<<40
	mb := &consumerMember{id: "member", instance: text("instance"), rack: text("rack"), clientID: "client", clientHost: "/127.0.0.1", topics: []string{"a", "b"}, regex: "c.*",
		rebalanceTimeout: 300_000, assignor: text("uniform"), epoch: 8, previousEpoch: 7, state: 1,
		assigned: epochAssignment{{topic, []int32{0, 1}, []int32{7, 8}}}, pending: epochAssignment{{topic, []int32{2}, []int32{6}}}}
	old := &consumerMember{id: "old", clientID: "client", clientHost: "/127.0.0.1", topics: []string{"a"}, rebalanceTimeout: 1, epoch: 8, previousEpoch: 8,
		classic: &classicMember{sessionTimeout: 45_000, protocols: []protocol{{"range", []byte("subscription")}}}}
	target := assign.Assignment{{Topic: topic, Partitions: []int32{0, 1}}}
	check("3 epoch", epochRecord(cg))
	check("5 member", memberRecord("consumer", mb))
	check("5 member of the classic protocol", memberRecord("consumer", old))
	check("6 target epoch", cg.targetEpochRecord())
	check("7 target", targetRecord("consumer", "member", target))
	check("8 position", assignmentRecord("consumer", mb))
	check("16 regular expression", regexRecord("consumer", "c.*", resolvedRegex{topics: []string{"c1", "c2"}, version: 1 << 33, time: 1_700_000_000_000}))
	check("16 mark of new partitions", markRecord(1<<33, 1_700_000_000_000))
	if m.newPartitions.mark != 1<<33 {
		t.Errorf("replayed mark %d, want %d", m.newPartitions.mark, 1<<33)
	}

	again("2 classic group", groupRecord(m.classics["classic"]))
	again("1 offset", offsetRecord("classic", "topic", m.offsets["classic"].at("topic", 3)))
	again("1 marked offset with the partition's leader epoch", offsetRecord("classic", "topic", m.offset("classic", "topic", 4)))
	again("1 offset that expires", offsetRecord("classic", "topic", m.offsets["classic"].at("topic", 6)))
	read := m.consumer("consumer")
	if read == nil || len(read.members) != 2 {
		t.Fatalf("replayed consumer group %+v", read)
	}
	again("3 epoch", epochRecord(read))
	again("5 member", memberRecord("consumer", read.members["member"]))
	again("5 member of the classic protocol", memberRecord("consumer", read.members["old"]))
	again("6 target epoch", read.targetEpochRecord())
	again("7 target", targetRecord("consumer", "member", read.targets["member"]))
	again("8 position", assignmentRecord("consumer", read.members["member"]))
	again("16 regular expression", regexRecord("consumer", "c.*", read.regexes["c.*"]))
	for i, r := range []coordinator.Record{
		groupTombstone("classic"), offsetTombstone("classic", "topic", 3), tombstone(epochKind, "consumer"),
		tombstone(partitionMetadataKind, "consumer"), tombstone(memberKind, "consumer", "member"),
		tombstone(targetEpochKind, "consumer"), tombstone(targetKind, "consumer", "member"),
		tombstone(assignmentKind, "consumer", "member"), tombstone(regexKind, "consumer", "c.*"),
	} {
		golden.Check(t, fmt.Sprintf("tombstone %d", i+1), r.Key)
	}
}
