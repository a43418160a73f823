package transport

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// Command is a command on its way to the leader.
type Command struct {
	Command      any
	ValidateOnly bool
	// Relay means that the sender knows no leader, so the receiver forwards the command once more.
	Relay bool
	// Timeout is how long the sender waits; 0 for as long as the connection lasts.
	Timeout time.Duration
	// Vacant is an address at which the receiver has looked for the broker that registers, in vain;
	// see UncheckedMove. It is not sent.
	Vacant string
}

// Answer is the result of a Command.
type Answer struct {
	Value  any
	Err    error           // a *kafka.Error
	Offset metadata.Offset // the metadata offset that the answer depends on
}

// ErrNotSent means that a forwarded command was not run.
var ErrNotSent = errors.New("the command was not sent")

// Forward runs a command on the node with a Raft ID, or on any reachable member if to is 0.
// [ErrNotSent] means that the command was not run. After any other error its outcome is unknown.
func (t *Transport) Forward(ctx context.Context, to uint64, command Command) (Answer, error) {
	body, err := encodeCommand(command)
	if err != nil {
		return Answer{Err: kafka.ErrInvalidRequest.With("encode the command for the controller: %v", err)}, nil
	}
	if to != 0 {
		id, ok := t.brokerOf(to)
		if !ok {
			return Answer{}, fmt.Errorf("%w: no known broker has Raft ID %x", ErrNotSent, to)
		}
		return t.forward(ctx, id, body)
	}
	return t.forwardAny(ctx, body)
}

// forwardAny tries the members one after the other until one accepts the command. Each call starts
// with another member, because a silent member uses up the timeout.
func (t *Transport) forwardAny(ctx context.Context, body []byte) (Answer, error) {
	members, first := t.members()
	var refused *Answer
	last := fmt.Errorf("%w: no known member", ErrNotSent)
	for i := range members {
		answer, err := t.forward(ctx, members[(first+i)%len(members)], body)
		switch {
		case err == nil && errors.Is(answer.Err, kafka.ErrNotController):
			refused = &answer
		case errors.Is(err, ErrNotSent):
			last = err
		default:
			return answer, err
		}
	}
	if refused != nil {
		return *refused, nil
	}
	return Answer{}, last
}

func (t *Transport) forward(ctx context.Context, id kafka.BrokerID, body []byte) (Answer, error) {
	stranger := t.dialsStranger(id)
	answer, err := forwardRPC.Call(ctx, t.o.Peers, id, body)
	var refused *kafka.Error
	switch {
	case stranger && errors.Is(answer.Err, kafka.ErrStaleBrokerEpoch):
		// It would stop this node, and may come from a copy.
		return Answer{Err: kafka.ErrNotController.With("broker %d has not registered the address at which it answers",
			id)}, nil
	case errors.As(err, &refused):
		return Answer{Err: refused}, nil
	case errors.Is(err, peer.ErrNotSent):
		return Answer{}, fmt.Errorf("%w to broker %d: %w", ErrNotSent, id, err)
	}
	return answer, err
}

func (t *Transport) onForward(ctx context.Context, _ peer.Identity, body []byte) (Answer, error) {
	c := t.attached()
	if c == nil {
		return Answer{}, kafka.ErrNotController.With("this node is starting or closing")
	}
	command, err := decodeCommand(body)
	if err != nil {
		return Answer{}, kafka.ErrInvalidRequest.With("%v", err)
	}
	return t.execute(ctx, c, command), nil
}

func encodeCommand(c Command) ([]byte, error) {
	m := &pb.Command{ValidateOnly: c.ValidateOnly, Relay: c.Relay, TimeoutMs: c.Timeout.Milliseconds()}
	if err := decide.Encode(m, c.Command); err != nil {
		return nil, err
	}
	return proto.Marshal(m)
}

// decodeCommand is the inverse of encodeCommand. The data come from another node and are not
// trusted.
func decodeCommand(data []byte) (Command, error) {
	m := &pb.Command{}
	if err := proto.Unmarshal(data, m); err != nil {
		return Command{}, fmt.Errorf("decode a command of %d bytes: %w", len(data), err)
	}
	command, err := decide.Decode(m)
	if err != nil {
		return Command{}, fmt.Errorf("decode a command: %w", err)
	}
	c := Command{Command: command, ValidateOnly: m.GetValidateOnly(), Relay: m.GetRelay()}
	if ms := m.GetTimeoutMs(); ms > 0 && ms < math.MaxInt64/int64(time.Millisecond) {
		c.Timeout = time.Duration(ms) * time.Millisecond
	}
	return c, nil
}

// encodeAnswer encodes the answer to a forwarded command.
func encodeAnswer(a Answer) ([]byte, error) {
	m := &pb.Answer{Offset: int64(a.Offset)}
	m.ErrorCode, m.ErrorText = errorMessage(a.Err)
	switch v := a.Value.(type) {
	case nil:
	case []metadata.CreateTopicResult:
		m.Value = &pb.Answer_CreateTopics{CreateTopics: createTopicsAnswer(v)}
	case kafka.ProducerID:
		m.Value = &pb.Answer_ProducerId{ProducerId: int64(v)}
	case kafka.BrokerEpoch:
		m.Value = &pb.Answer_BrokerEpoch{BrokerEpoch: int64(v)}
	case kafka.PartitionEpoch:
		m.Value = &pb.Answer_PartitionEpoch{PartitionEpoch: int32(v)}
	case metadata.HeartbeatAnswer:
		m.Value = &pb.Answer_Heartbeat{Heartbeat: &pb.HeartbeatAnswer{Fenced: v.Fenced, MayShutDown: v.MayShutDown, Term: v.Term,
			LeaseNs: int64(v.Lease), Offset: int64(v.Offset), Yield: v.Yield,
			Spared: utf8Text(v.Spared.Why), Overloaded: v.Spared.Overloaded,
			SpeedTest: v.SpeedTest.Wanted, SpeedTestTo: int32(v.SpeedTest.To)}}
	case []error:
		answer := &pb.ErrorsAnswer{}
		for _, err := range v {
			r := &pb.ErrorsAnswer_Result{}
			r.ErrorCode, r.ErrorText = errorMessage(err)
			answer.Results = append(answer.Results, r)
		}
		m.Value = &pb.Answer_Errors{Errors: answer}
	case metadata.Quorum:
		m.Value = &pb.Answer_DescribeQuorum{DescribeQuorum: quorumMessage(v)}
	case compat.Level:
		m.Value = &pb.Answer_Level{Level: int32(v)}
	default:
		return nil, fmt.Errorf("answers of type %T cannot be forwarded", v)
	}
	return proto.Marshal(m)
}

// errorMessage returns an error as code and text. An unknown error becomes UNKNOWN_SERVER_ERROR,
// never a success.
func errorMessage(err error) (code int32, text string) {
	if err == nil {
		return 0, ""
	}
	if e, ok := errors.AsType[*kafka.Error](err); ok && e.Code != 0 {
		return int32(e.Code), utf8Text(e.Msg)
	}
	return int32(kafka.ErrUnknownServerError.Code), utf8Text(err.Error())
}

// utf8Text replaces invalid UTF-8, which protobuf refuses.
func utf8Text(text string) string { return strings.ToValidUTF8(text, "?") }

func errorOf(code int32, text string) error {
	if code == 0 {
		return nil
	}
	sentinel := kafka.ErrUnknownServerError
	if code == int32(int16(code)) {
		if e, ok := kafka.ByCode(int16(code)).(*kafka.Error); ok {
			sentinel = e
		}
	}
	return &kafka.Error{Code: sentinel.Code, Name: sentinel.Name, Msg: text}
}

func createTopicsAnswer(results []metadata.CreateTopicResult) *pb.CreateTopicsAnswer {
	m := &pb.CreateTopicsAnswer{}
	for _, r := range results {
		t := &pb.CreateTopicsAnswer_Topic{}
		t.ErrorCode, t.ErrorText = errorMessage(r.Err)
		if r.Topic != nil {
			t.Topic, t.Partitions = metadata.TopicMessages(r.Topic)
		}
		m.Topics = append(m.Topics, t)
	}
	return m
}

// decodeAnswer is the inverse of encodeAnswer.
func decodeAnswer(data []byte) (Answer, error) {
	m := &pb.Answer{}
	if err := proto.Unmarshal(data, m); err != nil {
		return Answer{}, fmt.Errorf("decode an answer of %d bytes: %w", len(data), err)
	}
	a := Answer{Offset: metadata.Offset(m.GetOffset()), Err: errorOf(m.GetErrorCode(), m.GetErrorText())}
	var err error
	switch v := m.GetValue().(type) {
	case *pb.Answer_CreateTopics:
		a.Value, err = createdTopics(v.CreateTopics)
	case *pb.Answer_ProducerId:
		a.Value = kafka.ProducerID(v.ProducerId)
	case *pb.Answer_BrokerEpoch:
		a.Value = kafka.BrokerEpoch(v.BrokerEpoch)
	case *pb.Answer_PartitionEpoch:
		a.Value = kafka.PartitionEpoch(v.PartitionEpoch)
	case *pb.Answer_Heartbeat:
		a.Value = metadata.HeartbeatAnswer{Fenced: v.Heartbeat.GetFenced(), MayShutDown: v.Heartbeat.GetMayShutDown(), Term: v.Heartbeat.GetTerm(),
			Lease: time.Duration(v.Heartbeat.GetLeaseNs()), Offset: metadata.Offset(v.Heartbeat.GetOffset()), Yield: v.Heartbeat.GetYield(),
			Spared:    metadata.Spared{Why: v.Heartbeat.GetSpared(), Overloaded: v.Heartbeat.GetOverloaded()},
			SpeedTest: metadata.SpeedTest{Wanted: v.Heartbeat.GetSpeedTest(), To: kafka.BrokerID(v.Heartbeat.GetSpeedTestTo())}}
	case *pb.Answer_Errors:
		errs := lists.Map(v.Errors.GetResults(), func(r *pb.ErrorsAnswer_Result) error { return errorOf(r.GetErrorCode(), r.GetErrorText()) })
		a.Value = errs
	case *pb.Answer_DescribeQuorum:
		a.Value, err = quorumOf(v.DescribeQuorum)
	case *pb.Answer_Level:
		a.Value = compat.Level(v.Level)
	}
	if err != nil {
		return Answer{}, fmt.Errorf("decode an answer: %w", err)
	}
	return a, nil
}

func createdTopics(m *pb.CreateTopicsAnswer) (results []metadata.CreateTopicResult, err error) {
	for _, t := range m.GetTopics() {
		r := metadata.CreateTopicResult{Err: errorOf(t.GetErrorCode(), t.GetErrorText())}
		if t.GetTopic() != nil {
			if r.Topic, err = metadata.TopicOf(t.GetTopic(), t.GetPartitions()); err != nil {
				return nil, err
			}
		}
		results = append(results, r)
	}
	return results, nil
}

func quorumMessage(q metadata.Quorum) *pb.DescribeQuorumAnswer {
	m := &pb.DescribeQuorumAnswer{Leader: int32(q.Leader), Term: q.Term, Committed: int64(q.Committed)}
	for _, at := range q.Members {
		member := metadata.VoterMessages([]metadata.Voter{at.Voter})[0]
		m.Members = append(m.Members, &pb.DescribeQuorumAnswer_Member{Member: member, Votes: at.Votes, End: int64(at.End),
			HeardMs: metadata.MillisOrZero(at.Heard), CaughtUpMs: metadata.MillisOrZero(at.CaughtUp)})
	}
	return m
}

func quorumOf(m *pb.DescribeQuorumAnswer) (metadata.Quorum, error) {
	q := metadata.Quorum{Leader: kafka.BrokerID(m.GetLeader()), Term: m.GetTerm(), Committed: metadata.Offset(m.GetCommitted())}
	for _, at := range m.GetMembers() {
		v := at.GetMember()
		if err := metadata.CheckID("directory ID of a member", v.GetDirectory()); err != nil {
			return q, err
		}
		voter := metadata.Voter{ID: kafka.BrokerID(v.GetId()), Directory: [16]byte(v.GetDirectory()), Address: v.GetClusterAddress()}
		q.Members = append(q.Members, metadata.QuorumMember{Voter: voter, Votes: at.GetVotes(), End: metadata.Offset(at.GetEnd()),
			Heard: metadata.TimeOrZero(at.GetHeardMs()), CaughtUp: metadata.TimeOrZero(at.GetCaughtUpMs())})
	}
	return q, nil
}
