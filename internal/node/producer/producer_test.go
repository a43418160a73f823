package producer

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/testkit"
)

// fault is what happens to one Produce request.
type fault int

const (
	none fault = iota
	notSent
	notLeader
	throttled
	denied
	responseLost // after the append
	uncommitted  // the leader appends, and times out
	delayed      // the request arrives after later ones
	faults
)

// model is a Cluster whose partitions treat idempotent producers as real ones do.
type model struct {
	sync.Mutex
	img     *metadata.Image
	next    func() fault
	logs    [3][]string
	states  map[[2]int64]*modelState // by partition and producer ID
	delayed []*kmsg.ProduceRequest
	ids     int64
}

type modelState struct {
	epoch   kafka.ProducerEpoch
	next    int32
	offsets map[[2]int32]int64 // by the first and the last sequence number
}

func newModel(next func() fault) *model {
	img := clustertest.Image(clustertest.Created("t", kafka.TopicID{1}, nil, clustertest.InSync(3, 1, 2, 3)...))
	return &model{img: img, next: next, states: map[[2]int64]*modelState{}}
}

func (m *model) Self() kafka.BrokerID                              { return 1 }
func (m *model) Image() *metadata.Image                            { return m.img }
func (m *model) Require(acl.Operation, acl.Resource, string) error { return nil }
func (m *model) BatchBytes(*metadata.Topic) int                    { return 200 }

func (m *model) Call(_ context.Context, _ kafka.BrokerID, request kmsg.Request) (kmsg.Response, error) {
	m.Lock()
	defer m.Unlock()
	req, ok := request.(*kmsg.ProduceRequest)
	if !ok {
		m.ids++
		return &kmsg.InitProducerIDResponse{ProducerID: m.ids}, nil
	}
	f := m.next()
	switch f {
	case notSent:
		return nil, peer.ErrNotSent
	case throttled:
		return nil, kafka.ErrThrottlingQuotaExceeded
	case delayed:
		m.delayed = append(m.delayed, req)
		return nil, peer.ErrOutcomeUnknown
	}
	resp := m.serve(req, f)
	if len(m.delayed) > 0 && m.next() == none {
		m.serve(m.delayed[0], none)
		m.delayed = m.delayed[1:]
	}
	if f == responseLost {
		return nil, peer.ErrOutcomeUnknown
	}
	return resp, nil
}

func (m *model) serve(req *kmsg.ProduceRequest, f fault) *kmsg.ProduceResponse {
	resp := &kmsg.ProduceResponse{Topics: make([]kmsg.ProduceResponseTopic, 1)}
	for _, p := range req.Topics[0].Partitions {
		answer := kmsg.ProduceResponseTopicPartition{BaseOffset: -1, LogAppendTime: -1}
		switch f {
		case notLeader:
			answer.ErrorCode = kafka.ErrNotLeaderOrFollower.Code
		case denied:
			answer.ErrorCode = kafka.ErrTopicAuthorizationFailed.Code
		default:
			if m.append(p.Partition, p.Records, &answer); f == uncommitted && answer.ErrorCode == 0 {
				answer.ErrorCode = kafka.ErrRequestTimedOut.Code
			}
		}
		resp.Topics[0].Partitions = append(resp.Topics[0].Partitions, answer)
	}
	return resp
}

func (m *model) append(partition int32, b record.Batch, answer *kmsg.ProduceResponseTopicPartition) {
	var values []string
	for r := range new(record.Codecs).Records(b, 0) {
		if strings.HasPrefix(string(r.Value), "invalid") {
			answer.ErrorCode = kafka.ErrInvalidRecord.Code
			answer.ErrorRecords = append(answer.ErrorRecords, kmsg.ProduceResponseTopicPartitionErrorRecord{
				RelativeOffset: int32(len(values)), ErrorMessage: new(string(r.Value))})
		}
		values = append(values, string(r.Value))
	}
	if answer.ErrorCode != 0 {
		return
	}
	id, sequences := [2]int64{int64(partition), int64(b.ProducerID())}, [2]int32{b.BaseSequence(), b.LastSequence()}
	s := m.states[id]
	if s == nil || s.epoch < b.ProducerEpoch() {
		s = &modelState{epoch: b.ProducerEpoch(), offsets: map[[2]int32]int64{}}
	}
	switch offset, repeated := s.offsets[sequences]; {
	case s.epoch > b.ProducerEpoch():
		answer.ErrorCode = kafka.ErrInvalidProducerEpoch.Code
	case repeated:
		answer.BaseOffset = offset
	case s.next != b.BaseSequence():
		answer.ErrorCode = kafka.ErrOutOfOrderSequenceNumber.Code
	default:
		answer.BaseOffset = int64(len(m.logs[partition]))
		s.offsets[sequences], s.next, m.states[id] = answer.BaseOffset, b.LastSequence()+1, s
		m.logs[partition] = append(m.logs[partition], values...)
	}
}

func recordsOf(partition int32, values ...string) (records []Record) {
	for _, v := range values {
		records = append(records, Record{Record: record.Record{Value: []byte(v)}, Partition: partition})
	}
	return records
}

// Under any faults, a written record is at its offset, a failed one is nowhere, none is there
// twice, and the records of a request keep their order.
func TestHistories(t *testing.T) {
	for seed := range testkit.Seeds(t, 200, 50) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			faulty := []float64{0.1, 0.5, 1}[seed%3]
			m := newModel(func() fault {
				if random.Float64() > faulty {
					return none
				}
				return 1 + fault(random.IntN(int(faults)-1))
			})
			p, outcomes := &Producer{Clock: clock.System{}}, map[string]Result{}
			for call := range 10 {
				var records []Record
				for i := range 1 + random.IntN(20) {
					value := fmt.Sprintf("%s %d %02d", []string{"invalid", "valid"}[min(1, random.IntN(10))], call, i)
					records = append(records, recordsOf(random.Int32N(3), value)...)
				}
				results, err := p.Produce(t.Context(), m, Request{Topic: "t", Records: records})
				if err != nil {
					t.Fatal(err)
				}
				for i, r := range results {
					outcomes[string(records[i].Value)] = r
				}
			}
			for _, req := range m.delayed {
				m.serve(req, none)
			}
			for value, r := range outcomes {
				log := m.logs[r.Partition]
				switch at := slices.Index(log, value); {
				case at >= 0 && slices.Contains(log[at+1:], value):
					t.Errorf("seed %d: %s is duplicated", seed, value)
				case r.Err == nil && (at < 0 || kafka.Offset(at) != r.Offset), r.Err != nil && !r.Unknown && at >= 0:
					t.Errorf("seed %d: %s is at %d, but its result is %+v", seed, value, at, r)
				case !slices.IsSorted(log):
					t.Fatalf("seed %d: the order has changed: %q", seed, log)
				}
			}
		})
	}
}

func TestOutcomes(t *testing.T) {
	for name, c := range map[string]struct {
		faults []fault // the last one repeats
		values string
		want   string
		quick  bool
	}{
		"failover":             {[]fault{responseLost, notSent, notLeader, uncommitted, none}, "a b", "0 1", true},
		"no leader":            {[]fault{notSent, notLeader}, "a", "NOT_LEADER_OR_FOLLOWER", false},
		"lost, then no leader": {[]fault{responseLost, notLeader}, "a b c d", "unknown unknown unknown NOT_LEADER_OR_FOLLOWER", false},
		"lost, then refused":   {[]fault{responseLost, denied}, "a", "unknown", true},
		"invalid record":       {[]fault{none}, "a invalid b c", "0 INVALID_RECORD 1 2", true},
		"quota":                {[]fault{throttled}, "a", "THROTTLING_QUOTA_EXCEEDED", true},
		"quota in the middle":  {[]fault{none, throttled, none}, "a b c d", "0 1 2 3", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newModel(func() fault {
				f := c.faults[0]
				c.faults = c.faults[min(1, len(c.faults)-1):]
				return f
			})
			began, p := time.Now(), &Producer{Clock: clock.System{}}
			results, _ := p.Produce(t.Context(), m, Request{Topic: "t", Records: recordsOf(0, strings.Fields(c.values)...)})
			var got []string
			for _, r := range results {
				switch cause, failed := errors.AsType[*kafka.Error](r.Err); {
				case r.Unknown:
					got = append(got, "unknown")
				case failed:
					got = append(got, cause.Name)
				default:
					got = append(got, fmt.Sprint(r.Offset))
				}
			}
			if took := time.Since(began); strings.Join(got, " ") != c.want || c.quick != (took < time.Second) {
				t.Errorf("%s: %v after %v, want %s", name, got, took, c.want)
			}
		})
	}
}

// sparing is a model with large batches whose leaders name only some invalid records, as real ones
// do.
type sparing struct {
	*model
	sent int // records
}

func (s *sparing) BatchBytes(*metadata.Topic) int { return 1 << 20 }

func (s *sparing) Call(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	response, err := s.model.Call(ctx, node, req)
	if resp, ok := response.(*kmsg.ProduceResponse); ok {
		s.sent += int(record.Batch(req.(*kmsg.ProduceRequest).Topics[0].Partitions[0].Records).Count())
		named := &resp.Topics[0].Partitions[0].ErrorRecords
		*named = (*named)[:min(len(*named), 128)]
	}
	return response, err
}

// Repeating whole batches for each few invalid records would use up the time and the quota.
func TestManyInvalidRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count = 10_000
		s, p := &sparing{model: newModel(func() fault { return none })}, &Producer{Clock: clock.System{}}
		values := slices.Concat(slices.Repeat([]string{"invalid"}, count), slices.Repeat([]string{"valid"}, count))
		results, err := p.Produce(t.Context(), s, Request{Topic: "t", Records: recordsOf(0, values...)})
		if err != nil || !errors.Is(results[count-1].Err, kafka.ErrInvalidRecord) || results[2*count-1].Offset != count-1 {
			t.Fatal(err, Summary(results, false))
		}
		if s.sent > 3*len(values) {
			t.Errorf("%d records were sent for %d", s.sent, len(values))
		}
	})
}

// Each ID stays in the state of partitions for a day.
func TestProducerIDsAreReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, p := newModel(func() fault { return none }), &Producer{Clock: clock.System{}}
		for call, want := range []int64{1, 1, 1, 2} {
			if call == 2 {
				p.mu.idle[0].Epoch = math.MaxInt16 - 1
			}
			results, err := p.Produce(t.Context(), m, Request{Topic: "t", Records: recordsOf(0, "a")})
			if err != nil || results[0].Offset != kafka.Offset(call) || m.ids != want {
				t.Fatalf("call %d: %+v, %v, after %d IDs", call, results, err, m.ids)
			}
		}
	})
}

func TestPartitionerIsKafkas(t *testing.T) {
	reference, key := kgo.StickyKeyPartitioner(nil).ForTopic("t"), []byte{}
	for i := range 300 {
		if got, want := Murmur2.Partition(key, 997), reference.Partition(&kgo.Record{Key: key}, 997); int(got) != want {
			t.Fatalf("key %x: partition %d, want %d", key, got, want)
		}
		key = append(key, byte(i*i*31+200))
	}
}
