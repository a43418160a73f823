package group

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// A producer aborts its transaction on ILLEGAL_GENERATION and UNKNOWN_MEMBER_ID. Any other error
// about the member, such as STALE_MEMBER_EPOCH, is fatal to it.
func TestTransactionOfStaleMember(t *testing.T) {
	s := newScript(t)
	s.topics = &fakeTopics{topics: map[string]fakeTopic{"t": {id: topicID('t'), partitions: 2}}}
	r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	r.Version, r.Group, r.MemberID, r.RebalanceTimeoutMillis = 1, "g", "a", 60_000
	r.SubscribedTopicNames, r.Topics = []string{"t"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	s.do(func(tx *coordinator.Tx) {
		if resp, err := s.m.ConsumerHeartbeat(tx, &ConsumerHeartbeatRequest{ConsumerGroupHeartbeatRequest: r}); err != nil || resp.MemberEpoch != 1 {
			t.Fatalf("%+v, %v", resp, err)
		}
	})
	for _, tc := range []struct {
		member string
		epoch  int32
		want   error
	}{
		{"a", 1, nil},
		{"a", 0, kafka.ErrIllegalGeneration},
		{"a", 2, kafka.ErrIllegalGeneration},
		{"b", 1, kafka.ErrUnknownMemberID},
		{"", -1, nil},
	} {
		commit := &Commit{Group: "g", Version: 9, Generation: tc.epoch, MemberID: tc.member,
			Topics: []CommitTopic{{Name: "t", ID: topicID('t'), Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: 1}}}}}
		s.do(func(tx *coordinator.Tx) {
			if err := s.m.validateTxnCommit(tx, commit); !errors.Is(err, tc.want) {
				t.Errorf("%q in epoch %d: %v, want %v", tc.member, tc.epoch, err, tc.want)
			}
		})
	}
}

// A consumer that assigns its partitions itself has no member ID, but keeps its group.instance.id.
func TestTransactionWithoutMembership(t *testing.T) {
	s := newScript(t)
	instance := "i"
	commit := &Commit{Group: "g", Version: 9, Generation: -1, InstanceID: &instance}
	for range 2 { // the first creates the group
		s.do(func(tx *coordinator.Tx) {
			if err := s.m.validateTxnCommit(tx, commit); err != nil {
				t.Error(err)
			}
		})
	}
}
