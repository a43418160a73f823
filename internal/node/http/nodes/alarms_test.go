package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/txntest"
)

const (
	lateSeries = `chronik_group_late_partitions{group="g"}`
	// pollInterval is the members' rebalance timeout.
	pollInterval = 5 * time.Minute
)

// wantLost checks how g has lost its consumers, "" for not at all, and that only then records wait.
func (s *lagStage) wantLost(cause string) {
	s.t.Helper()
	time.Sleep(time.Minute)
	scrape := s.scrape()
	for _, c := range []string{"hung", "expired"} {
		series := fmt.Sprintf(`chronik_group_consumers_lost{cause=%q,group="g"}`, c)
		if got := valueIn(scrape, series); (got == "1") != (c == cause) {
			s.t.Errorf("%s is %s, want the cause %q", series, got, cause)
		}
	}
	if got := valueIn(scrape, waitingSeries(0)); (got != absent) != (cause != "") {
		s.t.Errorf("the waiting position is %s with the cause %q", got, cause)
	}
}

// worker joins g, and processes and commits n records.
func (s *lagStage) worker(n int, opts ...kgo.Opt) *kgo.Client {
	m := s.member(append(opts, kgo.DisableAutoCommit(), kgo.RebalanceTimeout(pollInterval))...)
	s.awaitMembers(1)
	s.process(m, n)
	return m
}

func (s *lagStage) process(m *kgo.Client, n int) {
	for range n {
		if err := m.CommitRecords(s.t.Context(), m.PollRecords(s.t.Context(), 1).Records()...); err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s *lagStage) commitOffset(offset int64) {
	var at kadm.Offsets
	at.AddOffset("orders", 0, offset, -1)
	if err := kadm.NewClient(s.Client(s.t)).CommitAllOffsets(s.t.Context(), "g", at); err != nil {
		s.t.Fatal(err)
	}
}

// Each case begins with five records in orders/0, of which g has read none.
var departureCases = map[string]func(*lagStage){
	"a consumer hangs, and its successor finishes": func(s *lagStage) {
		m := s.worker(2)
		time.Sleep(pollInterval - 5*time.Second) // it has committed in the background after its last poll
		m.Close()
		s.wantLost("hung")
		s.want("left 1m0s ago without progress")
		s.worker(1).Close()
		s.wantLost("")
	},
	"a consumer dies": func(s *lagStage) {
		s.worker(2, kgo.InstanceID("pod")).Close()
		s.wantLost("expired")
		s.want("the session of the last one expired")
		s.pause()
		s.wantSample(waitingSeries(0), absent)
	},
	"a job closes with records left": func(s *lagStage) {
		m := s.worker(1)
		time.Sleep(time.Hour)
		s.process(m, 1)
		time.Sleep(4 * time.Minute)
		m.Close()
		s.wantLost("")
	},
	"a job closes at once": func(s *lagStage) {
		time.Sleep(time.Hour)
		s.worker(0).Close()
		s.wantLost("")
	},
	"a job waits in vain, and old records arrive later": func(s *lagStage) {
		m := s.worker(5)
		time.Sleep(2 * pollInterval)
		m.Close()
		s.produceAged(time.Hour)
		s.wantLost("")
	},
	"a job waits in vain behind a marker": func(s *lagStage) {
		producer := s.Client(s.t, txntest.NewEpochs.Producer("p", kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
		begin(s.t, producer)
		if err := producer.EndTransaction(s.t.Context(), kgo.TryCommit); err != nil {
			s.t.Fatal(err)
		}
		m := s.worker(6)
		time.Sleep(2 * pollInterval)
		m.Close()
		s.produce(1)
		s.wantLost("")
		s.want("its consumers are stopped")
	},
}

func TestLostConsumers(t *testing.T) {
	for protocol, opts := range map[string][]kgo.Opt{"classic": nil, "consumer": {kgo.ServerSideBalancer()}} {
		for name, run := range departureCases {
			nodetest.Sub(t, protocol+"/"+name, func(t *testing.T) {
				s := newLagStage(t, "log.retention.check.interval.ms=300000")
				s.protocol = opts
				s.commit("orders")
				s.produce(5)
				run(s)
			})
		}
	}
}

func TestBreachHasMetric(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		s := newLagStage(t)
		s.commit("orders")
		s.produceAged(4 * time.Minute)
		s.wantSample(lateSeries, absent)
		s.Change(t, "PATCH /v1/group-configs/g", `{"config": {"chronik.max.behind.ms": "300000"}}`)
		s.wantSample(lateSeries, "0")
		time.Sleep(2 * time.Minute)
		s.wantSample(lateSeries, "1")
	})
}

func TestLagAtEarliest(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		s := newLagStage(t)
		s.produceAged(time.Hour, 0, 0)
		s.commitOffset(-2)
		s.wantSample(`chronik_group_lag{group="g",partition="0",topic="orders"}`, "3")
		s.wantAge(60)
		s.member()
		s.awaitMembers(1)
		time.Sleep(time.Minute)
		s.wantSample(waitingSeries(0), "-2")
		if g := s.want(); g.Lag != 3 || g.Uncommitted != 0 || g.Offsets[0].Offset != 0 || g.Offsets[0].Deleted != 0 {
			t.Errorf("group %+v", g)
		}
	})
}

func TestAgeWithoutTimestamps(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		s := newLagStage(t)
		s.commit("orders")
		producer := s.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RecordDeliveryTimeout(0))
		for partition := range int32(2) {
			nodetest.MustProduce(t, producer,
				&kgo.Record{Topic: "orders", Partition: partition, Timestamp: time.UnixMilli(-1)})
		}
		s.wantSample(ageSeries, absent)
		if g := s.want(); g.LagSeconds != nil {
			t.Errorf("the group is %v s behind", *g.LagSeconds)
		}
		s.produceAged(time.Hour)
		s.wantAge(60)
		g := nodetest.ViewOf[api.GroupView](t, s.Node, "/v1/consumer-groups/g")
		if g.LagSeconds == nil || int(*g.LagSeconds/60) != 60 || g.Offsets[1].LagSeconds != nil {
			t.Errorf("group %+v", g)
		}
	})
}

func TestChangelogRaisesNoAlarm(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		s := newLagStage(t)
		s.commit("orders")
		s.Change(t, "PATCH /v1/group-configs/g", `{"config": {"chronik.max.behind.ms": "60000"}}`)
		s.Change(t, "POST /v1/topics", `{"name": "state", "partitions": 1, "config": {"cleanup.policy": "compact"}}`)
		m := s.worker(0, kgo.ConsumeTopics("orders", "state"), kgo.MetadataMaxAge(10*time.Second))
		// The first partition has no offset, and the coordinator stores one for the second.
		if _, err := kadm.NewClient(s.Client(t)).CreatePartitions(t.Context(), 1, "state"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		s.scrape()
		producer := s.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		for partition := range int32(2) {
			nodetest.MustProduce(t, producer, &kgo.Record{Topic: "state", Partition: partition, Key: []byte("k")})
		}
		time.Sleep(2 * time.Minute)
		s.want("state/0", "state/1")
		for line := range strings.Lines(s.scrape()) {
			if containsAll(line, `group="g"`, `topic="state"`) {
				t.Errorf("the changelog has the series %s", line)
			}
		}
		s.wantSample(lateSeries, "0")
		s.wantSample(`chronik_group_uncommitted_records{group="g"}`, "0")
		s.AwaitProblems(t)

		// Once the application commits there, it is an input.
		m.CommitOffsetsSync(t.Context(), map[string]map[int32]kgo.EpochOffset{"state": {0: {Epoch: -1}}}, nil)
		s.wantSample(`chronik_group_lag{group="g",partition="0",topic="state"}`, "1")
		s.wantSample(lateSeries, "2")
	})
}
