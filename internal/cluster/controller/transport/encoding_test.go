package transport

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// wireCommands returns every command with every field set.
func wireCommands() []Command {
	two := "2"
	tp := kafka.TopicPartition{Topic: kafka.TopicID{9, 8}, Partition: 3}
	return []Command{
		{ValidateOnly: true, Timeout: 1500 * time.Millisecond, Command: decide.CreateTopics{Topics: []metadata.CreateTopic{
			{Name: "a", ID: kafka.TopicID{1}, Partitions: 3, ReplicationFactor: -1, Config: map[string]string{"x": "1", "y": ""}, Reason: "r"},
			{Name: "b", ID: kafka.TopicID{2}, Partitions: -1, ReplicationFactor: -1, Assignment: [][]kafka.BrokerID{{1, 2}, {2, 1}}, Internal: true},
			{Name: "c", ID: kafka.TopicID{3}, Partitions: -1, ReplicationFactor: -1, Assignment: [][]kafka.BrokerID{}},
		}}},
		{Relay: true, Command: decide.DeleteTopic{ID: kafka.TopicID{4}, Reason: "gone"}},
		{Command: metadata.CreatePartitions{Topic: "a", Count: 7, Assignment: [][]kafka.BrokerID{{3}}, Reason: "more"}},
		{Command: metadata.CreatePartitions{Topic: "a", Count: 7}},
		{Command: metadata.SetConfig{Resource: metadata.Resource{Type: metadata.GroupResource, Name: "g"}, Replace: true, Base: 12, Reason: "why",
			Values: map[string]*string{"set": &two, "removed": nil}}},
		{Command: decide.AllocateProducerIDs{}},
		{Command: decide.AllocateProducerIDs{Above: 1 << 41}},
		{Command: decide.Promote{Directory: "d"}},
		{Command: metadata.MirrorPartitions{Topic: kafka.TopicID{3}, Reason: "follow", Partitions: []metadata.MirrorPartition{{Index: 1, LeaderEpoch: 2},
			{Index: 3, Tier: &metadata.Tier{Start: 2, End: 1 << 40, Manifest: [16]byte{3}, Objects: 4, Bytes: 5, LeaderEpoch: 6, Generation: 7}}}}},
		{Command: metadata.MirrorPartitions{Topic: kafka.TopicID{3}, Discards: true,
			Partitions: []metadata.MirrorPartition{{LeaderEpoch: 2}}}},
		{Command: metadata.RegisterBroker{ID: 5, Incarnation: [16]byte{1}, Directory: [16]byte{2}, Rack: "r", Crashed: true, ClusterAddress: "h:1", Release: compat.Release{Name: "x", Lowest: 1, Highest: 2},
			Endpoints: []metadata.Endpoint{{Listener: "L", Host: "h", Port: 9092, TLS: true}}}},
		{Command: decide.UnregisterBroker{ID: 6}},
		{Command: metadata.ReassignPartitions{Partitions: []metadata.Reassign{{Partition: tp, Replicas: []kafka.BrokerID{3, 1}, Base: 4},
			{Partition: tp, Base: metadata.AnyPartitionEpoch}, {Partition: tp, Replicas: []kafka.BrokerID{}}}, KeepReplicationFactor: true, Reason: "move"}},
		{Command: metadata.SetPartitionLeader{Partition: tp, Leader: kafka.NoLeader, Base: 5, Unclean: true, Reason: "lead"}},
		{Command: metadata.UpdateISR{Partition: tp, LeaderEpoch: 6, Base: 7, ISR: []metadata.ISRMember{{Broker: 1, Epoch: 1 << 40}, {Broker: 2, Epoch: 3}}, Reason: "isr"}},
		{Command: metadata.Heartbeat{Broker: 1, Epoch: 2, Incarnation: [16]byte{3}, Applied: 4, Ready: true, ShuttingDown: true, SyncAge: 5 * time.Second,
			Damaged: []kafka.TopicPartition{tp}}},
		{Command: decide.RaiseLevel{To: 3}},
		{Command: decide.RaiseLevel{To: 17, Without: []kafka.BrokerID{0, 3}}},
		{Command: metadata.ChangeACLs{Remove: []acl.Rule{{Resource: acl.Topic, Pattern: acl.Prefixed, Name: "or", Principal: "User:a", Host: "::1", Operation: acl.Read, Permission: acl.Allow}},
			Add: []acl.Rule{{Resource: acl.Group, Pattern: acl.Literal, Name: "*", Principal: "User:*", Host: "*", Operation: acl.All, Permission: acl.Deny}}, Reason: "acl"}},
		{Command: metadata.ChangeScramCredentials{Changes: []metadata.ScramChange{{User: metadata.ScramUser{Name: "a", Mechanism: metadata.ScramSHA512},
			Credential: metadata.ScramCredential{Salt: []byte{1}, StoredKey: []byte{2}, ServerKey: []byte{3}, Iterations: 4096}},
			{User: metadata.ScramUser{Name: "b", Mechanism: metadata.ScramSHA256}}}, Reason: "user"}},
		{Command: metadata.ChangeQuotas{Changes: []metadata.QuotaChange{{Entity: metadata.QuotaEntity{User: metadata.QuotaPart{Name: "a"}, ClientID: metadata.QuotaPart{Default: true}},
			Values: map[string]*float64{"producer_byte_rate": new(1.5), "request_percentage": nil}},
			{Entity: metadata.QuotaEntity{IP: metadata.QuotaPart{Name: "::1"}}, Values: map[string]*float64{}}}, Reason: "quota"}},
		{Command: metadata.ChangeVoter{ID: 4, Directory: [16]byte{5}, Add: true, Reason: "vote"}},
		{Command: decide.DescribeQuorum{}},
		{Command: metadata.ChangeTier{Partition: tp, LeaderEpoch: 6, Base: [16]byte{1}, Reason: "upload",
			Tier: metadata.Tier{Start: 2, End: 1 << 40, Manifest: [16]byte{3}, Objects: 4, Bytes: 5, LeaderEpoch: 6, Generation: 7}}},
		{Command: metadata.ReportLogs{Logs: []metadata.ReportLog{{Partition: kafka.TopicPartition{Topic: kafka.TopicID{8}, Partition: 1}, Base: 2,
			Report: metadata.LogReport{Broker: 3, BrokerEpoch: 4, End: kafka.EpochOffset{Epoch: 5, Offset: 6}}}}}},
		{Command: metadata.RecordDeletion{Partition: tp, Below: kafka.EpochOffset{Epoch: 6, Offset: 1 << 60}}},
		{Command: metadata.ChangeErasures{Erase: &metadata.Erase{Request: [16]byte{1}, By: "User:a", Searched: []kafka.TopicID{{8}},
			Partitions: []metadata.ErasedPartition{{Partition: tp, Offsets: []byte{3, 4, 7}}}, Notes: []string{"n"}}}},
		{Command: decide.ForgetTier{ID: kafka.TopicID{8}}},
		{Command: metadata.ClaimBucket{Claim: metadata.Claim{ID: [16]byte{9}, Number: 3}, Forced: true}},
		{Command: metadata.ChangeTokens{
			Create: &metadata.CreateToken{Token: metadata.Token{ID: "a", Owner: "o", Renewers: []string{"r"}}, Salts: []byte{1}},
			Renew:  &metadata.RenewToken{ID: "b", ExpiryMillis: 2, Now: time.Unix(3, 0).UTC()},
			Copy:   []metadata.Token{{ID: "c"}}, Remove: []string{"d"}, Sweep: time.Unix(4, 0).UTC(), Reason: "why"}},
		{Command: decide.CreateTopics{Topics: []metadata.CreateTopic{{Name: "fork", ID: kafka.TopicID{5}, Partitions: 2, ReplicationFactor: 1, ForkOf: kafka.TopicID{6},
			Tiers: []metadata.Tier{{Start: 1, End: 2, Manifest: [16]byte{3}}, {}}, Shares: []metadata.Share{{Topic: kafka.TopicID{6}, Ends: []kafka.Offset{2, 0}}}}}}},
		{Command: metadata.ChangeTier{Partition: tp, Release: 3, Tier: metadata.Tier{Start: 4, End: 5, Restorable: 2, Copy: true, Loading: true}}},
		{Command: metadata.ChangeTier{Partition: tp, Pin: true, Unpin: true,
			Tier: metadata.Tier{End: 5, Pin: metadata.Pin{Set: true, End: 3, Manifest: [16]byte{1}, Objects: 1, Bytes: 9}}}},
		{Command: metadata.KeepTopic{ID: kafka.TopicID{8}, Epochs: 3, Release: true,
			Deleted: &metadata.DroppedTier{Topic: kafka.TopicID{8}, Name: "gone", Since: time.UnixMilli(5).UTC()}}},
	}
}

func TestCommandEncoding(t *testing.T) {
	for _, want := range wireCommands() {
		data, err := encodeCommand(want)
		if err != nil {
			t.Errorf("%T: %v", want.Command, err)
			continue
		}
		got, err := decodeCommand(data)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%T: %v\n got %+v\nwant %+v", want.Command, err, got, want)
		}
		_, mayBeEmpty := want.Command.(decide.AllocateProducerIDs)
		if kinds := countFields(want.Command); kinds == 0 && reflect.TypeOf(want.Command).NumField() > 0 && !mayBeEmpty {
			t.Errorf("%T: no field of the example is set", want.Command)
		}
	}
	// Unknown commands, and names that cannot be encoded, are errors.
	for _, bad := range []any{
		struct{}{},
		metadata.CreatePartitions{Topic: "\xff", Count: 1},
		metadata.SetConfig{Values: map[string]*string{"k": new("\xff")}},
	} {
		if _, err := encodeCommand(Command{Command: bad}); err == nil {
			t.Errorf("%+v was encoded", bad)
		}
	}
	if data, err := encodeCommand(Command{Command: decide.DeleteTopic{Reason: "\xff"}}); err != nil {
		t.Error("encode a reason that is not UTF-8:", err)
	} else if c, err := decodeCommand(data); err != nil || c.Command.(decide.DeleteTopic).Reason != "?" {
		t.Errorf("%+v, %v", c, err)
	}
	if _, err := decodeCommand(nil); err == nil {
		t.Error("an empty command was accepted")
	}
}

// TestMalformedCommands: a field of the wrong form refuses the whole command, wherever it is.
func TestMalformedCommands(t *testing.T) {
	id, short := make([]byte, 16), []byte{1}
	topic := func(m *pb.CreateTopics_Topic) *pb.Command {
		return &pb.Command{Kind: &pb.Command_CreateTopics{CreateTopics: &pb.CreateTopics{Topics: []*pb.CreateTopics_Topic{m, {Id: id}}}}}
	}
	for want, m := range map[string]*pb.Command{
		"topic ID has 1 bytes":        topic(&pb.CreateTopics_Topic{Id: short}),
		"topic ID has 2 bytes":        topic(&pb.CreateTopics_Topic{Id: id, ForkOf: id[:2]}),
		"replication factor 65536":    topic(&pb.CreateTopics_Topic{Id: id, ReplicationFactor: 1 << 16}),
		"cannot contain offsets 2":    topic(&pb.CreateTopics_Topic{Id: id, Tiers: []*pb.Tier{{Start: 2}}}),
		"with shared objects has 0":   topic(&pb.CreateTopics_Topic{Id: id, Shares: []*pb.Share{{}}}),
		"resource type 256":           {Kind: &pb.Command_SetConfig{SetConfig: &pb.SetConfig{ResourceType: 256}}},
		"incarnation has 0 bytes":     {Kind: &pb.Command_RegisterBroker{RegisterBroker: &pb.RegisterBroker{}}},
		"topic ID has 0 bytes":        {Kind: &pb.Command_Heartbeat{Heartbeat: &pb.Heartbeat{Incarnation: id, Damaged: []*pb.TopicPartition{{}}}}},
		"the tier is missing":         {Kind: &pb.Command_ChangeTier{ChangeTier: &pb.ChangeTier{TopicId: id, Base: id}}},
		"ACL for":                     {Kind: &pb.Command_ChangeAcls{ChangeAcls: &pb.ChangeAcls{Removed: []*pb.AclRule{{}}}}},
		`unknown field "FromTheNext"`: {Kind: &pb.Command_ChangeLink{ChangeLink: []byte(`{"FromTheNext":1}`)}},
	} {
		data, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		if c, err := decodeCommand(data); err == nil || !strings.Contains(err.Error(), want) || c.Command != nil {
			t.Errorf("got %+v, %v; want an error with %q", c, err, want)
		}
	}
}

func countFields(command any) int {
	v, n := reflect.ValueOf(command), 0
	for i := range v.NumField() {
		if !v.Field(i).IsZero() {
			n++
		}
	}
	return n
}

func wireAnswers() []Answer {
	topic := &metadata.Topic{Name: "a", ID: kafka.TopicID{1}, Config: map[string]string{"k": "v"}, ConfigOffset: 3, Internal: true,
		Partitions: metadata.PartitionsOf(&metadata.Partition{Index: 0, Replicas: []kafka.BrokerID{1, 2}, ISR: []kafka.BrokerID{1}, Leader: 1, LeaderEpoch: 2,
			PartitionEpoch: 5, History: []metadata.Change{{Cause: &metadata.Cause{Offset: 3, Time: time.UnixMilli(5).UTC(), Reason: "r"}, Leader: 1}}})}
	return []Answer{
		{Offset: 9},
		{Err: kafka.ErrRequestTimedOut.With("too late"), Offset: 4},
		{Err: kafka.ErrUnknownTopicID},
		{Value: []metadata.CreateTopicResult{{Topic: topic}, {Err: kafka.ErrTopicAlreadyExists.With("it does")}}, Offset: 8},
		{Value: kafka.ProducerID(1 << 50)},
		{Value: kafka.BrokerEpoch(77)},
		{Value: kafka.PartitionEpoch(78)},
		{Value: compat.Level(3)},
		{Value: []error{nil, kafka.ErrResourceNotFound.With("no such user")}},
		{Value: metadata.Quorum{Leader: 2, Term: 3, Committed: 4, Members: []metadata.QuorumMember{
			{Voter: metadata.Voter{ID: 2, Directory: [16]byte{6}, Address: "h:1"}, Votes: true, End: 5, Heard: time.UnixMilli(7).UTC(), CaughtUp: time.UnixMilli(6).UTC()},
			{Voter: metadata.Voter{ID: 3}}}}},
		{Value: metadata.HeartbeatAnswer{Fenced: true, MayShutDown: true, Term: 5, Lease: time.Second, Offset: 6}},
	}
}

func TestAnswerEncoding(t *testing.T) {
	for _, want := range wireAnswers() {
		data, err := encodeAnswer(want)
		if err != nil {
			t.Errorf("%T: %v", want.Value, err)
			continue
		}
		got, err := decodeAnswer(data)
		if err != nil || got.Offset != want.Offset || !sameError(got.Err, want.Err) || !sameValue(got.Value, want.Value) {
			t.Errorf("%T: %v\n got %+v\nwant %+v", want.Value, err, got, want)
		}
	}
	// No error becomes a success.
	for _, err := range []error{errors.New("plain"), &kafka.Error{Code: 0, Name: "NONE"}, &kafka.Error{Code: 9999}} {
		data, encodeErr := encodeAnswer(Answer{Err: err})
		if encodeErr != nil {
			t.Fatal(encodeErr)
		}
		if a, decodeErr := decodeAnswer(data); decodeErr != nil || a.Err == nil || kafka.CodeOf(a.Err) != kafka.ErrUnknownServerError.Code {
			t.Errorf("%v was decoded as %v, %v", err, a.Err, decodeErr)
		}
	}
	if _, err := encodeAnswer(Answer{Value: 3}); err == nil {
		t.Error("an answer of an unknown type was encoded")
	}
}

func sameError(a, b error) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return kafka.CodeOf(a) == kafka.CodeOf(b) && *kafka.Message(a) == *kafka.Message(b)
}

// sameValue compares persistent structures by their encoding.
func sameValue(a, b any) bool {
	topics, ok := a.([]metadata.CreateTopicResult)
	if !ok {
		return reflect.DeepEqual(a, b)
	}
	want := b.([]metadata.CreateTopicResult)
	x, errX := proto.MarshalOptions{Deterministic: true}.Marshal(createTopicsAnswer(topics))
	y, errY := proto.MarshalOptions{Deterministic: true}.Marshal(createTopicsAnswer(want))
	return errX == nil && errY == nil && bytes.Equal(x, y) && topics[0].Topic.Partitions.At(0).History[0].Reason == "r"
}

// FuzzCommand: arbitrary data are refused, or decoded to a command that encodes to the same
// command.
func FuzzCommand(f *testing.F) {
	for _, c := range wireCommands() {
		data, err := encodeCommand(c)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	for _, a := range wireAnswers() {
		data, err := encodeAnswer(a)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	formed := &pb.ClusterFormed{ClusterId: "fuzz", Voters: metadata.VoterMessages([]metadata.Voter{{ID: 1, Directory: [16]byte{7}}}), Level: int32(compat.Newest)}
	img, _ := metadata.Empty().Apply(1, &pb.Entry{Term: 1, Records: []*pb.Record{{Kind: &pb.Record_ClusterFormed{ClusterFormed: formed}}}})
	f.Fuzz(func(t *testing.T, data []byte) {
		if c, err := decodeCommand(data); err == nil {
			again, err := encodeCommand(c)
			if err != nil {
				t.Fatalf("%+v: %v", c, err)
			}
			if twice, err := decodeCommand(again); err != nil || !reflect.DeepEqual(c, twice) {
				t.Fatalf("%v\n%+v\n%+v", err, c, twice)
			}
			s := decide.State{Image: img, Limits: decide.Limits{PartitionsPerRequest: 100, Partitions: 1000}}
			if _, ok := c.Command.(metadata.Heartbeat); !ok {
				_, _ = s.Decide(c.Command)
			}
		}
		if a, err := decodeAnswer(data); err == nil {
			if _, err := encodeAnswer(a); err != nil {
				t.Fatalf("%+v: %v", a, err)
			}
		}
		var part pb.RaftPart
		if proto.Unmarshal(data, &part) == nil {
			l := &Transport{}
			l.mu.receiving = map[kafka.BrokerID]*parts{}
			_, _ = l.gather(l.self, &part)
		}
	})
}

func TestEvidenceOfSicknessIsEncoded(t *testing.T) {
	command := Command{Command: metadata.Heartbeat{
		DiskReadBytesPerSecond: 2, Usage: metadata.Usage{CPUDelay: 3, CPUPerSecond: 4, NetworkBytesPerSecond: 5},
		Failure: metadata.Failure{Fault: metadata.FaultOpenFiles, Text: "no files"}, Congested: []kafka.BrokerID{6}, TestedBytesPerSecond: 7,
		Damaged: []kafka.TopicPartition{{Partition: 7}}, Failing: []kafka.TopicPartition{{Partition: 8}}, DemotionOff: true,
	}}
	encoded, err := encodeCommand(command)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := decodeCommand(encoded); err != nil || !reflect.DeepEqual(got, command) {
		t.Errorf("the heartbeat was decoded as %+v, %v", got, err)
	}
	answer := metadata.HeartbeatAnswer{Spared: metadata.Spared{Why: "load", Overloaded: true}, SpeedTest: metadata.SpeedTest{Wanted: true, To: 3}}
	if encoded, err = encodeAnswer(Answer{Value: answer}); err != nil {
		t.Fatal(err)
	}
	if got, err := decodeAnswer(encoded); err != nil || got.Value != answer {
		t.Errorf("the answer was decoded as %+v, %v", got, err)
	}
}
