package decide

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// commands has a row for each command: its field in pb.Command, its decision, its codec, and
// whether it is [Repeatable]. A command without a decision needs the state of Raft or of the
// leases, so the controller's loop handles it.
var commands = []row{
	forwarded("create_topics", infallible(State.createTopics), createTopicsMessage, (*decoder).createTopics, always),
	forwarded("delete_topic", State.deleteTopic, deleteTopicMessage, (*decoder).deleteTopic, never),
	forwarded("create_partitions", State.createPartitions, createPartitionsMessage, (*decoder).createPartitions, never),
	forwarded("set_config", State.setConfig, setConfigMessage, (*decoder).setConfig, hasBase),
	forwarded("allocate_producer_ids", infallible(State.allocateProducerIDs), allocateMessage, (*decoder).allocate, always),
	forwarded("register_broker", State.registerBroker, registerMessage, (*decoder).registerBroker, always),
	forwarded("unregister_broker", State.unregisterBroker, unregisterMessage, (*decoder).unregisterBroker, never),
	forwarded("reassign_partitions", State.reassignPartitions, reassignMessage, (*decoder).reassignPartitions, never),
	forwarded("set_partition_leader", State.setPartitionLeader, setLeaderMessage, (*decoder).setLeader, never),
	forwarded("report_logs", infallible(State.reportLogs), reportLogsMessage, (*decoder).reportLogs, always),
	forwarded("update_isr", State.updateISR, updateISRMessage, (*decoder).updateISR, never),
	forwarded("change_acls", State.changeACLs, aclsMessage, (*decoder).acls, never),
	forwarded("change_scram_credentials", State.changeScram, scramMessage, (*decoder).scram, never),
	forwarded("change_quotas", State.changeQuotas, quotasMessage, (*decoder).quotas, never),
	forwarded("change_tier", State.changeTier, changeTierMessage, (*decoder).changeTier, always),
	forwarded("claim_bucket", State.claimBucket, claimBucketMessage, (*decoder).claimBucket, always),
	forwarded("forget_tier", State.forgetTier, forgetTierMessage, (*decoder).forgetTier, always),
	forwarded("keep_topic", State.keepTopic, keepTopicMessage, (*decoder).keepTopic, always),
	forwarded("mirror_partitions", State.mirrorPartitions, mirrorMessage, (*decoder).mirror, always),
	forwarded("promote", State.promote, promoteMessage, (*decoder).promote, always),
	forwarded("raise_level", State.raiseLevel, raiseLevelMessage, (*decoder).raiseLevel, always),
	forwarded("heartbeat", nil, heartbeatMessage, (*decoder).heartbeat, never),
	forwarded("change_voter", nil, changeVoterMessage, (*decoder).changeVoter, never),
	forwarded("describe_quorum", nil, describeQuorumMessage, (*decoder).describeQuorum, never),
	forwardedAsJSON("change_link", State.changeLink, metadata.ChangeLink.Repeatable),
	forwardedAsJSON("change_tokens", State.changeTokens, always),
	forwardedAsJSON("record_deletion", State.recordDeletion, always),
	forwardedAsJSON("change_erasures", State.changeErasures, always),
	local(State.brokerState),
	local(infallible(State.balanceLeaders)),
	local(infallible(State.addReplicas)),
	local(infallible(State.markAbsent)),
	local(infallible(State.electOffline)),
}

// Decide returns the records and the answer of a command. An error is a *kafka.Error and comes
// without records.
func (s State) Decide(command any) (Decision, error) {
	r := rowOf(command)
	if r.decide == nil {
		return Decision{}, kafka.ErrUnknownServerError.With("the controller has no command %T", command)
	}
	d, err := r.decide(s, command)
	if broken := s.assertDecision(d); broken != nil {
		return Decision{}, broken
	}
	return d, err
}

// Repeatable reports whether a command is safe to run again when the outcome of the first attempt
// is unknown. Such a command is idempotent, carries a random ID by which the first attempt is
// recognized, or does no harm if it runs twice.
func Repeatable(command any) bool {
	r := rowOf(command)
	return r.repeatable != nil && r.repeatable(command)
}

func always[C any](C) bool { return true }
func never[C any](C) bool  { return false }

// A SetConfig with a base offset is safe to repeat: the second attempt fails if the first has
// changed the resource, and the caller then computes its change again.
func hasBase(c metadata.SetConfig) bool { return c.Base > 0 }

// Encode sets the kind of m to a command.
func Encode(m *pb.Command, command any) error {
	r := rowOf(command)
	if r.field == "" {
		return fmt.Errorf("commands of type %T cannot be forwarded", command)
	}
	value, err := r.encode(command)
	if err == nil {
		m.ProtoReflect().Set(kinds().Fields().ByName(r.field), protoreflect.ValueOf(value))
	}
	return err
}

// Decode is the inverse of Encode. The message comes from another node and is not trusted.
func Decode(m *pb.Command) (command any, err error) {
	field := m.ProtoReflect().WhichOneof(kinds())
	i := slices.IndexFunc(commands, func(r row) bool { return field != nil && r.field == field.Name() })
	if i < 0 {
		return nil, errors.New("unknown command; all nodes of a cluster should run the same release")
	}
	return commands[i].decode(m.ProtoReflect().Get(field))
}

// kinds is not called at the start, because the first use of a descriptor unpacks its whole file.
var kinds = sync.OnceValue(func() protoreflect.OneofDescriptor {
	return new(pb.Command).ProtoReflect().Descriptor().Oneofs().ByName("kind")
})

// row is a row of commands. Its functions take commands of the type typ.
type row struct {
	typ        reflect.Type
	decide     func(State, any) (Decision, error)
	repeatable func(any) bool
	field      protoreflect.Name
	encode     func(any) (any, error) // returns the value of field
	decode     func(protoreflect.Value) (any, error)
}

// rowOf returns the zero row for an unknown command.
func rowOf(command any) row {
	if i := slices.IndexFunc(commands, func(r row) bool { return r.typ == reflect.TypeOf(command) }); i >= 0 {
		return commands[i]
	}
	return row{}
}

type decider[C any] = func(State, C) (Decision, error)

func infallible[C any](decide func(State, C) Decision) decider[C] {
	return func(s State, c C) (Decision, error) { return decide(s, c), nil }
}

// local returns the row of a command that only the controller gives to itself.
func local[C any](decide decider[C]) row {
	r := row{typ: reflect.TypeFor[C]()}
	if decide != nil {
		r.decide = func(s State, c any) (Decision, error) { return decide(s, c.(C)) }
	}
	return r
}

// forwarded returns the row of a command that any node can send to the controller.
func forwarded[C any, M proto.Message](field protoreflect.Name, decide decider[C], encode func(C) M, decode func(*decoder, M) C, repeatable func(C) bool) row {
	r := local(decide)
	r.field = field
	r.repeatable = func(c any) bool { return repeatable(c.(C)) }
	r.encode = func(c any) (any, error) { return encode(c.(C)).ProtoReflect(), nil }
	r.decode = func(v protoreflect.Value) (any, error) {
		var d decoder
		c := decode(&d, v.Message().Interface().(M))
		return c, d.err
	}
	return r
}

// forwardedAsJSON is like forwarded, for a field of bytes. It refuses unknown fields in the JSON,
// which come from a later release: ignoring them would do less than the sender asked.
func forwardedAsJSON[C any](field protoreflect.Name, decide decider[C], repeatable func(C) bool) row {
	r := local(decide)
	r.field = field
	r.repeatable = func(c any) bool { return repeatable(c.(C)) }
	r.encode = func(c any) (any, error) { return json.Marshal(c) }
	r.decode = func(v protoreflect.Value) (any, error) {
		d := json.NewDecoder(bytes.NewReader(v.Bytes()))
		d.DisallowUnknownFields()
		var c C
		err := d.Decode(&c)
		return c, err
	}
	return r
}
