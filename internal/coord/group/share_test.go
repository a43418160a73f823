package group

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/share"
	"chronik/internal/coord/sharestore"
	"chronik/internal/testing/coordtest"
)

// shareRig runs operations of the share group "g" on the topic "t", which begins with two
// partitions.
type shareRig struct{ *script }

func newShareRig(t *testing.T) shareRig {
	r := shareRig{newScript(t)}
	r.topics = (&fakeTopics{topics: map[string]fakeTopic{}}).with("t", topicID(1), 2)
	return r
}

func (r shareRig) partition(index int32) kafka.TopicPartition {
	id, _ := r.topics.ID("t")
	return kafka.TopicPartition{Topic: id, Partition: index}
}

// failover replaces the coordinator by one that loads the log.
func (r shareRig) failover(log []coordinator.Record) {
	r.t.Helper()
	r.Log = slices.Clone(log)
	r.fresh()
	r.is(coordtest.Replay(r.m, log), nil)
	r.Do(r.m.Loaded)
}

func (r shareRig) is(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("error %v, want %v", err, want)
	}
}

func (r shareRig) equal(got any, want string) {
	r.t.Helper()
	if fmt.Sprint(got) != want {
		r.t.Fatalf("got %v, want %s", got, want)
	}
}

// beat returns the member epoch and the assigned partitions, or the error's name.
func (r shareRig) beat(member string, epoch int32, topics ...string) (out string) {
	req := &kmsg.ShareGroupHeartbeatRequest{GroupID: "g", MemberID: member, MemberEpoch: epoch, SubscribedTopicNames: topics}
	r.Do(func(tx *coordinator.Tx) {
		resp, err := r.m.ShareHeartbeat(tx, &ShareHeartbeatRequest{ShareGroupHeartbeatRequest: req, ClientID: "client", ClientHost: "/host"})
		if err != nil {
			out = errName(kafka.CodeOf(err))
		} else if out = fmt.Sprint(resp.MemberEpoch); resp.Assignment != nil {
			out += ":"
			for _, t := range resp.Assignment.TopicPartitions {
				out += fmt.Sprint(" ", t.Partitions)
			}
		}
	})
	return out
}

func (r shareRig) tryLoad(partition int32, epoch kafka.LeaderEpoch, initial kafka.Offset) (l share.Loaded, err error) {
	r.Do(func(tx *coordinator.Tx) {
		l, err = r.m.LoadShare(tx, share.Load{Key: share.Key{Group: "g", Partition: r.partition(partition)}, LeaderEpoch: epoch, Initial: initial})
	})
	return l, err
}

func (r shareRig) load(partition int32, epoch kafka.LeaderEpoch, initial kafka.Offset) share.Loaded {
	r.t.Helper()
	l, err := r.tryLoad(partition, epoch, initial)
	r.is(err, nil)
	return l
}

func (r shareRig) write(partition int32, id, sequence uint64, s share.State) (err error) {
	r.Do(func(tx *coordinator.Tx) {
		var codes []int16
		if codes, err = r.m.writeShares(tx, "g", []sharestore.Write{{Partition: r.partition(partition), ID: id, Sequence: sequence, Encoded: s.AppendTo(nil)}}); err == nil {
			err = kafka.ByCode(codes[0])
		}
	})
	return err
}

func (r shareRig) reset(partition int32, start int64) (err error) {
	p := []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: partition, StartOffset: start}}
	r.Do(func(tx *coordinator.Tx) {
		_, err = r.m.AlterShareOffsets(tx, "g", []AlterShareTopic{{Topic: "t", Partitions: p}})
	})
	return err
}

func (r shareRig) forget() (err error) {
	r.Do(func(tx *coordinator.Tx) { _, err = r.m.DeleteShareOffsets(tx, "g", []string{"t"}) })
	return err
}

func (r shareRig) delete() (err error) {
	r.Do(func(tx *coordinator.Tx) { err = r.m.Delete(tx, "g") })
	return err
}

func (r shareRig) commit() (err error) {
	r.Do(func(tx *coordinator.Tx) { _, err = r.m.Commit(tx, commitOf("", -1, 1)) })
	return err
}

func (r shareRig) starts() (all []kafka.Offset) {
	for _, v := range r.m.ShareOffsets("g") {
		all = append(all, v.State.Start())
	}
	return all
}

// dump returns all that is durable.
func (r shareRig) dump() string {
	out := fmt.Sprint(r.m.List(nil, []string{ShareType}), r.m.Fetch("g", nil))
	if g, err := r.m.shareGroup("g"); err == nil {
		out += fmt.Sprintln(g.epoch, g.targetEpoch, g.hash)
		for _, id := range g.order {
			out += fmt.Sprintln(*g.members[id])
		}
		// A compacted log may no longer tell where the group began.
		out += regexp.MustCompile(`deliveredFrom:\d+`).ReplaceAllString(fmt.Sprintf("%+v\n", g.states), "")
	}
	return out
}

// unfinished has a hole, a delay, and records that wait for their dead letters.
var unfinished = share.State{End: 20, Dead: 1, Runs: []share.Run{
	{First: 11, End: 12, Deliveries: 2, NotBefore: 1_700_000_000_000}, {First: 15, End: 17, Deliveries: 5, Cause: share.Rejected},
}}

func TestShareMembers(t *testing.T) {
	r := newShareRig(t)
	r.equal(r.beat("a", 1), "GROUP_ID_NOT_FOUND")
	r.equal(r.beat("a", 0, "t"), "2: [0 1]")
	r.equal(r.beat("b", 0, "t"), "3: [1]") // without a revocation
	r.equal(r.beat("a", 2), "3: [0]")
	r.equal(r.beat("a", 2), "3: [0]") // the response was lost
	written := len(r.Log)
	r.equal(r.beat("a", 3), "3")
	r.equal(r.beat("a", 0, "t"), "3: [0]")
	r.equal(r.beat("a", 1), "FENCED_MEMBER_EPOCH")
	r.equal(r.beat("a", 4), "FENCED_MEMBER_EPOCH")
	r.equal(r.beat("c", 3), "UNKNOWN_MEMBER_ID")
	r.equal(r.beat("c", 0, strings.Repeat("t", 1<<20)), "INVALID_REQUEST")
	r.equal(len(r.Log)-written, "0")
	r.equal(r.beat("c", 0, "later"), "4:")
	r.equal(r.beat("d", 0, "t"), "GROUP_MAX_SIZE_REACHED")
	r.topics = r.topics.with("later", topicID(2), 1)
	r.m.TopicsChanged([]string{"later"})
	r.equal(r.beat("c", 4), "5: [0]")
	r.equal(r.beat("c", -1), "-1")
	for _, err := range []error{r.delete(), r.reset(0, 1), r.forget()} {
		r.is(err, kafka.ErrNonEmptyGroup)
	}

	r.limits.OffsetsRetentionCheck = time.Hour
	r.failover(r.Log)
	r.Advance(44*time.Second, r.Do)
	r.equal(r.beat("a", 3), "6")
	r.Advance(time.Second, r.Do) // the session of b ends
	r.equal(r.beat("a", 6), "7: [0 1]")
	r.Advance(1000*time.Hour, r.Do)
	r.equal(len(r.m.List([]string{"Empty"}, []string{"Share"})), "1")
}

func TestShareGroupAmongOtherTypes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newShareRig(t)
		r.is(r.commit(), nil)
		r.equal(r.beat("a", 0, "t"), "GROUP_ID_NOT_FOUND")
		r.is(r.reset(0, 1), kafka.ErrGroupIDNotFound)
		r.is(r.delete(), nil)
		r.is(r.reset(0, 1), nil)
		before := r.dump()
		r.is(r.commit(), kafka.ErrGroupIDNotFound)
		r.is(kafka.ByCode(r.m.Describe("g", 6).ErrorCode), kafka.ErrGroupIDNotFound)
		joined := coordinator.NewPromise[*kmsg.JoinGroupResponse]()
		r.Do(func(tx *coordinator.Tx) {
			r.is(r.m.validateTxnCommit(tx, commitOf("", -1, 1)), kafka.ErrGroupIDNotFound)
			_, err := r.m.DeleteOffsets(tx, "g", nil)
			r.is(err, kafka.ErrGroupIDNotFound)
			_, err = r.m.ConsumerHeartbeat(tx, &ConsumerHeartbeatRequest{ConsumerGroupHeartbeatRequest: &kmsg.ConsumerGroupHeartbeatRequest{
				Group: "g", SubscribedTopicNames: []string{"t"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}})
			r.is(err, kafka.ErrGroupIDNotFound)
			r.m.Join(tx, &JoinRequest{JoinGroupRequest: &kmsg.JoinGroupRequest{Group: "g", SessionTimeoutMillis: 10_000}}, joined)
		})
		r.is(kafka.ByCode(await(t, joined).ErrorCode), kafka.ErrInconsistentGroupProtocol)
		r.equal(r.dump(), before)
	})
}

// The classic group of a transaction's first offsets expires, and is not in the log.
func TestShareGroupAfterOffsetsOfATransaction(t *testing.T) {
	for _, end := range []record.ControlType{record.ControlCommit, record.ControlAbort} {
		r, producer := newShareRig(t), kafka.Producer{ID: 7, Epoch: 1}
		r.Do(func(tx *coordinator.Tx) {
			commit := &TxnCommit{Commit: *commitOf("", -1, 1), Producer: producer}
			asked, err := r.m.TxnCommit(tx, commit)
			r.is(err, nil)
			commit.check = asked.Check
			_, err = r.m.TxnCommit(tx, commit)
			r.is(err, nil)
		})
		r.Do(func(tx *coordinator.Tx) { r.m.expireGroup(tx, "g", new(r.m.limits()), nil) })
		r.equal(r.beat("a", 0, "t"), "GROUP_ID_NOT_FOUND")
		r.is(r.reset(0, 1), kafka.ErrGroupIDNotFound)
		r.Do(func(tx *coordinator.Tx) {
			r.is(r.m.EndTransaction(tx, producer, record.EndTransaction{Type: end}, false), nil)
		})
		if free := r.reset(0, 1) == nil; free != (end == record.ControlAbort) {
			t.Errorf("after marker %d: the ID is free: %t", end, free)
		}
	}
}

// A load alone makes the start and the leader epoch durable (KAFKA-17796).
func TestShareLoadIsDurable(t *testing.T) {
	r := newShareRig(t)
	r.beat("a", 0, "t")
	r.equal(r.load(0, 3, kafka.NoOffset).ID, "0")
	old := r.load(0, 3, 10)
	r.failover(r.Log)
	r.equal(r.load(0, 4, 99).State.End, "10")
	r.failover(r.Log)
	_, err := r.tryLoad(0, 3, 10)
	r.is(err, kafka.ErrFencedLeaderEpoch)
	r.is(r.write(0, old.ID, 1, unfinished), kafka.ErrFencedStateEpoch)
}

func TestShareLoadThatWasDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newShareRig(t)
		r.is(r.reset(0, 10), nil)
		var loaded share.Loaded
		var err error
		r.Do(func(tx *coordinator.Tx) {
			loaded, err = r.m.LoadShare(tx, share.Load{Key: share.Key{Group: "g", Partition: r.partition(0)}, Attempt: 1})
		})
		r.is(err, nil)
		_, err = r.tryLoad(0, 0, 0)
		r.is(err, kafka.ErrFencedStateEpoch)
		r.is(r.write(0, loaded.ID, 1, unfinished), nil)
		r.load(0, 1, 0) // another process counts anew
	})
}

func TestShareWrites(t *testing.T) {
	r := newShareRig(t)
	r.is(r.reset(0, 10), nil)
	id := r.load(0, 0, 0).ID
	r.is(r.write(0, id, 2, unfinished), nil)
	r.failover(compactedLog(r.Log))
	r.is(r.write(0, id, 1, share.State{End: 10}), nil) // delayed
	r.limits.RecordMaxBytes = 60
	r.is(r.write(0, id, 3, share.State{End: 30}), kafka.ErrMessageTooLarge)
	r.equal(r.load(0, 0, 0).State, fmt.Sprint(unfinished))
}

func TestShareWritersStayFenced(t *testing.T) {
	r := newShareRig(t)
	r.is(r.reset(1, 0), nil)
	var earlier []uint64
	for _, change := range []func() error{r.delete, func() error { return r.reset(0, 5) }, r.forget, r.delete} {
		id := r.load(0, 0, 0).ID
		r.equal(slices.Contains(earlier, id), "false")
		earlier = append(earlier, id)
		r.is(change(), nil)
		r.failover(compactedLog(r.Log))
		r.is(r.reset(1, 0), nil)
		r.is(r.write(0, id, 1, unfinished), kafka.ErrFencedStateEpoch)
	}
}

// KAFKA-20742. The group has neither a member nor a coordinator when the partition is added.
func TestShareAddedPartitionsBeginAtZero(t *testing.T) {
	r := newShareRig(t)
	r.beat("a", 0, "t")
	r.beat("a", -1)
	r.topics = r.topics.with("t", topicID(1), 4)
	r.failover(compactedLog(r.Log))
	r.beat("a", 0, "t")
	r.load(1, 0, 7)
	r.load(2, 0, 7)
	r.equal(r.starts(), "[-1 7 0 0]")
	r.beat("a", -1)
	r.is(r.forget(), nil)
	r.load(2, 0, 7)
	r.equal(r.starts(), "[-1 -1 7 -1]")
}

func TestShareStatesGoWithTheirTopic(t *testing.T) {
	r := newShareRig(t)
	for _, deleted := range []func(*coordinator.Tx){
		func(tx *coordinator.Tx) { r.m.TopicDeleted(tx, "t", topicID(1)) },
		func(tx *coordinator.Tx) { r.m.DropDeleted(tx, func(kafka.TopicID) bool { return false }) },
	} {
		r.is(r.reset(0, 5), nil)
		r.Do(func(tx *coordinator.Tx) { r.m.TopicDeleted(tx, "t", topicID(2)) })
		r.equal(r.starts(), "[5 -1]")
		r.Do(deleted)
		r.equal(len(compactedLog(r.Log)), "1") // the group's own record
	}
}

func TestShareCopies(t *testing.T) {
	r := newShareRig(t)
	current := true
	copied := func(linked bool, start kafka.Offset, written int64) string {
		var left NotCopied
		var err error
		r.Do(func(tx *coordinator.Tx) {
			left, err = r.m.CopyShares(tx, &ShareCopy{Group: "g", Linked: linked, Current: func(kafka.TopicID) bool { return current },
				States: []CopiedShare{{Partition: r.partition(0), State: share.State{End: start}, Written: written}}})
		})
		r.is(err, nil)
		r.failover(r.Log)
		return fmt.Sprint(r.starts()[0], left)
	}
	now := r.Now.UnixMilli()
	r.beat("a", 0, "t")
	id := r.load(0, 0, 50).ID
	r.equal(copied(true, 9, now), "50 {[t] []}")
	r.equal(copied(false, 9, 2), "9 {[] []}") // a member that came before the restore skips nothing
	r.is(r.write(0, id, 1, unfinished), kafka.ErrFencedStateEpoch)
	r.equal(copied(false, 8, 1), "8 {[] []}")
	r.is(r.write(0, r.load(0, 0, 0).ID, 1, unfinished), nil)
	r.equal(copied(false, 7, now+1), "11 {[t] []}")
	r.beat("a", -1)
	r.equal(copied(false, 7, now-1), "11 {[] []}")
	r.equal(copied(true, 7, now), "11 {[] [t]}")
	copied(true, 11, now)
	r.equal(r.load(0, 0, 0).State, fmt.Sprint(unfinished))
	r.equal(copied(false, 7, now+1), "7 {[] []}")
	r.equal(copied(true, 30, now), "30 {[] []}")
	r.equal(copied(true, 3, now), "3 {[] []}") // a reset at the source
	current = false
	r.equal(copied(true, 40, now), "3 {[] []}")
}

// step runs a random operation. Many are refused.
func (r shareRig) step(rng *rand.Rand) {
	member, p := fmt.Sprint(rng.IntN(2)), rng.Int32N(3)
	switch rng.IntN(12) {
	case 0, 1:
		r.beat(member, 0, []string{"t", "u"}[:1+rng.IntN(2)]...)
	case 2, 3:
		r.beat(member, -1)
	case 4:
		r.Advance(time.Minute, r.Do)
	case 5:
		l, _ := r.tryLoad(p, kafka.LeaderEpoch(rng.IntN(3)), 4)
		_ = r.write(p, l.ID, rng.Uint64N(2), unfinished)
	case 6:
		_ = r.reset(p, rng.Int64N(4)-1)
	case 7:
		_ = r.forget()
	case 8:
		_ = r.commit()
	case 9:
		old := r.partition(0).Topic
		r.topics = r.topics.with("t", topicID(int(old[0])+1), 1+int(p))
		r.Do(func(tx *coordinator.Tx) { r.m.TopicDeleted(tx, "t", old) })
		r.m.TopicsChanged(nil)
	default:
		_ = r.delete()
	}
}

// Compaction up to any record leaves the state as it is. A log that ends within an operation gives
// a group that works, and whose deletion leaves no record.
func TestShareReplay(t *testing.T) {
	for seed := range uint64(40) {
		r, rng := newShareRig(t), rand.New(rand.NewPCG(seed, 0))
		for range 50 {
			r.step(rng)
		}
		log, want := r.Log, r.dump()
		for end := range len(log) + 1 {
			r.failover(slices.Concat(compactedLog(log[:end]), log[end:]))
			r.equal(r.dump(), want)

			r.failover(log[:end])
			if _, err := r.m.shareGroup("g"); err != nil {
				continue
			}
			if got := r.beat("0", 0, "t"); !strings.Contains(got, "[") {
				t.Fatalf("seed %d, %d records: a member gets %q", seed, end, got)
			}
			r.Advance(time.Minute, r.Do)
			r.is(r.delete(), nil)
			for _, rec := range compactedLog(r.Log) {
				r.equal(rec.Key, fmt.Sprint(markRecord(0, 0).Key))
			}
		}
	}
}
