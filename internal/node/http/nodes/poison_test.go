package nodes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

func onLagStage(t *testing.T, run func(*lagStage)) {
	nodetest.Run(t, func(t *testing.T) { run(newLagStage(t)) })
}

// memberAt starts a member that polls all records, and commits an offset in partition 0.
func (s *lagStage) memberAt(offset int64, opts ...kgo.Opt) *kgo.Client {
	m := s.member(append(opts, kgo.DisableAutoCommit())...)
	m.PollFetches(testkit.Context(s.t, time.Minute))
	time.Sleep(5 * time.Second)
	s.commitAt(m, offset)
	return m
}

func (s *lagStage) committed() int64 {
	return int64(nodetest.ViewOf[api.GroupView](s.t, s.Node, "/v1/consumer-groups/g").Offsets[0].Offset)
}

// The member has committed offset 4, so it is stuck at record 3 or 4, depending on its client.
func TestExplainOffersTheCommittedOffsetFirst(t *testing.T) {
	onLagStage(t, func(s *lagStage) {
		s.commit("orders")
		s.produce(6)
		m := s.memberAt(4)
		time.Sleep(40 * time.Second)
		s.wantOnly("orders/0@3 or an earlier one", "orders/0@4 or a later one", "perhaps a batch",
			"First continue at the committed offset, with `chronik group skip g orders/0@3`")
		browser := nodetest.VisitTab(s.t, s.Node).Login("", nodetest.AliceToken)
		const button = "group-skip?group=g&topic=orders&partition=0&from=4"
		browser.Want(button, 200, "chronik group skip g orders/0@3")
		browser.Want(button, 200, "Skip orders/0@4 instead")
		browser.Want("group-skip?group=g&topic=orders&partition=0&offset=4", 200, "Skip orders/0@3 instead")

		if v := s.Change(s.t, skipInG, `{"skip": "orders/0@2"}`).GroupSkip; !v.Past {
			s.t.Errorf("two records back: %+v", v)
		}
		browser.Want(button, 200, "perhaps a batch", confirmation(browser, button)...)
		if got := m.PollFetches(testkit.Context(s.t, time.Minute)).Records(); len(got) == 0 || got[0].Offset != 4 {
			s.t.Fatalf("the member continues with %v", got)
		}
		time.Sleep(time.Hour)
		for _, query := range []string{"?dry_run=true", ""} {
			if v := s.Change(s.t, skipInG+query, `{"skip": "orders/0@3"}`).GroupSkip; !v.Past {
				s.t.Errorf("the same skip again: %+v", v)
			}
		}
		s.wantOnly("fails on that record or a later one", "`chronik group skip g orders/0@4`")
		browser.Want(button, 200, "chronik group skip g orders/0@4")
	})
}

func TestConsoleLinksTheFirstRecord(t *testing.T) {
	onLagStage(t, func(s *lagStage) {
		s.produce(3)
		s.member(kgo.DisableAutoCommit()).PollFetches(testkit.Context(s.t, time.Minute))
		browser := nodetest.VisitTab(s.t, s.Node).Login("", nodetest.AliceToken)
		browser.Want("group?group=g", 200, "readers?from=0&partition=0&topic=orders")
		browser.Want("group?group=g", 200, "group-skip?from=0&group=g&partition=0&topic=orders")
		const button = "group-skip?group=g&topic=orders&partition=0&from=0"
		browser.Want(button, 200, "continues after the record", confirmation(browser, button)...)
		if got := s.committed(); got != 1 {
			s.t.Errorf("committed %d", got)
		}
	})
}

// crash joins g and gets its partitions, like a member that is killed then.
func (s *lagStage) crash() {
	client := s.Client(s.t)
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = "g"
	join.ProtocolType = "consumer"
	join.SessionTimeoutMillis = 45_000
	join.RebalanceTimeoutMillis = 300_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}}
	var joined *kmsg.JoinGroupResponse
	for range 2 { // the first answer has only the member's ID
		var err error
		if joined, err = join.RequestWith(s.t.Context(), client); err != nil {
			s.t.Fatal(err)
		}
		join.MemberID = joined.MemberID
	}
	assigned := kmsg.ConsumerMemberAssignment{
		Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "orders", Partitions: []int32{0, 1}}},
	}
	sync := &kmsg.SyncGroupRequest{
		Group: "g", MemberID: joined.MemberID, Generation: joined.Generation,
		ProtocolType: joined.ProtocolType, Protocol: joined.Protocol,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{
			{MemberID: joined.MemberID, MemberAssignment: assigned.AppendTo(nil)},
		},
	}
	if resp, err := sync.RequestWith(s.t.Context(), client); err != nil || resp.ErrorCode != 0 {
		s.t.Fatal(resp, err)
	}
}

func TestCrashLoop(t *testing.T) {
	onLagStage(t, func(s *lagStage) {
		s.produce(6)
		s.Change(s.t, resetG, `{"offsets": {"orders": {"0": 2, "1": 0}}}`)
		s.crash()
		time.Sleep(20 * time.Second)
		if g := s.want("no heartbeat"); strings.Contains(fmt.Sprint(g.Causes), "crash on a record") {
			s.t.Errorf("after one crash: %q", g.Causes)
		}
		s.crash()
		s.want("crash on a record, it is in orders/0 (offsets 2 to 5)", "chronik group skip g orders/0@OFFSET")
		s.crash()
		next := s.member(kgo.Balancers(kgo.RangeBalancer()))
		browser := nodetest.VisitTab(s.t, s.Node).Login("", nodetest.AliceToken)
		const button = "group-skip?group=g&topic=orders&partition=0&from=2"
		browser.Want(button, 200, "continues after the record", confirmation(browser, button)...)
		if got := next.PollFetches(testkit.Context(s.t, time.Minute)).Records(); len(got) == 0 || got[0].Offset != 3 {
			s.t.Errorf("the next member begins with %v", got)
		}
	})
}

// The group began at the end of a quiet partition, and has had nothing to commit.
func TestRestartsAreNoCrashLoop(t *testing.T) {
	onLagStage(t, func(s *lagStage) {
		s.produce(0, 5)
		s.Change(s.t, resetG, `{"to": "end", "topics": ["orders/0"]}`)
		time.Sleep(time.Minute)
		for range 2 {
			m := s.member(kgo.DisableAutoCommit())
			s.awaitMembers(1)
			m.Close()
		}
		s.member(kgo.DisableAutoCommit())
		s.awaitMembers(1)
		if g := s.want(); len(g.Causes) > 0 || g.Uncommitted != 5 {
			s.t.Errorf("%d uncommitted records, %q", g.Uncommitted, g.Causes)
		}
	})
}

func TestLateCommitDoesNotUndoAMoveForward(t *testing.T) {
	for name, opts := range groupProtocols {
		nodetest.Sub(t, name, func(t *testing.T) {
			s := newLagStage(t)
			s.commit("orders")
			s.produce(102)
			m := s.memberAt(1, opts...)
			s.Change(t, resetG, `{"to": "end", "running": true}`)
			time.Sleep(20 * time.Second)
			if s.commitAt(m, 2); s.committed() != 102 {
				t.Errorf("committed %d", s.committed())
			}
			awaitTexts(t, s.Node, "/v1/timeline", "dropped a late commit: offset 2 in orders/0")
			awaitTexts(t, s.Node, "/v1/consumer-groups/g", "dropped 1 late commit")
			s.commitAt(m, 3)
			s.want("did not continue at the new offset", "2 commits below it were dropped")
			time.Sleep(10 * time.Minute)
			if s.commitAt(m, 4); s.committed() != 4 {
				t.Errorf("after ten minutes: committed %d", s.committed())
			}
		})
	}
}

func TestExplainAReplayThatIsIgnored(t *testing.T) {
	onLagStage(t, func(s *lagStage) {
		s.commit("orders")
		s.produce(100)
		m := s.memberAt(100)
		s.Change(s.t, resetG, `{"to": "start", "running": true}`)
		time.Sleep(time.Hour)
		s.wantOnly("did not continue at the new offset", "orders/0 was moved from offset 100 to 0", "its own offsets")

		s.Change(s.t, resetG, `{"to": "start", "running": true}`)
		time.Sleep(10 * time.Second)
		s.commitAt(m, 100)
		awaitTexts(s.t, s.Node, "/v1/consumer-groups/g", "its next commit was already at 100 or later")

		s.Change(s.t, resetG, `{"to": "start", "running": true}`)
		time.Sleep(10 * time.Second)
		s.commitAt(m, 50)
		time.Sleep(2 * time.Minute)
		if g := s.want("has stayed at offset 50"); strings.Contains(fmt.Sprint(g.Causes, g.Notes), "not continue") {
			s.t.Errorf("after a replay that has begun: %q, %q", g.Causes, g.Notes)
		}
	})
}

func TestReplayThatWouldGiveUpRecords(t *testing.T) {
	onLagStage(t, func(s *lagStage) {
		s.commit("orders")
		s.produce(5)
		s.memberAt(2)
		time.Sleep(time.Hour)
		s.produce(1, 1)
		const replay = `{"to": "@1m", "running": true}`
		const lost = "3 unread records in orders/0 (offsets 2 to 4)"
		wantRefusal(s.t, s.Node, resetG+"?dry_run=true", replay, 200, lost)
		wantRefusal(s.t, s.Node, resetG, replay, 409, lost)
		if s.committed() != 2 {
			s.t.Errorf("committed %d", s.committed())
		}
		browser := nodetest.VisitTab(s.t, s.Node).Login("", nodetest.AliceToken)
		browser.Want("group-reset?group=g", 200, lost,
			"step", "preview", "position", "time", "value", "1m", "running", "true")
		s.Change(s.t, resetG, `{"to": "@1m", "running": true, "with_unread": true}`)
		if v := s.Change(s.t, resetG, `{"to": "@2h", "running": true}`).Reset; v.ReadAgain != 5 {
			s.t.Errorf("a mere replay: %+v", v)
		}
	})
}

// commitEvery commits to g without joining it, as a consumer does after assign().
func (s *lagStage) commitEvery(interval time.Duration, times int) (done <-chan struct{}) {
	job, ended := kadm.NewClient(s.Client(s.t, kgo.ClientID("job"))), make(chan struct{})
	go func() {
		defer close(ended)
		for i := range times {
			if i > 0 {
				time.Sleep(interval)
			}
			start := kadm.Offsets{"orders": {0: {Topic: "orders"}}}
			if err := job.CommitAllOffsets(s.t.Context(), "g", start); err != nil {
				s.t.Error(err)
			}
		}
	}()
	return ended
}

func TestGroupsWhoseConsumersUseAssign(t *testing.T) {
	const pause, resume = "PUT /v1/group-pauses/g", "DELETE /v1/group-pauses/g"
	changes := [][2]string{
		{resetG, `{"to": "start", "running": true}`}, {skipInG, `{"skip": "orders/0@0"}`}, {pause, `{}`},
	}
	onLagStage(t, func(s *lagStage) {
		s.produce(5)
		for _, query := range []string{"?dry_run=true", ""} {
			const reset = `{"to": "start", "topics": ["orders"], "running": true}`
			wantRefusal(s.t, s.Node, resetG+query, reset, 404, "no group g")
		}
		for range 3 { // the operator's own commits count for nothing
			s.commit("orders")
		}
		began := time.Now()
		if s.Change(s.t, pause, `{}`); time.Since(began) >= time.Second {
			s.t.Errorf("the pause took %v", time.Since(began))
		}

		done := s.commitEvery(5*time.Second, 20)
		s.want("but it runs", `the client "job" commits without being a member`)
		awaitTexts(s.t, s.Node, "/v1/health", "but it runs")
		awaitTexts(s.t, s.Node, "/v1/group-pauses/g", `"runs"`)
		s.Change(s.t, resume, "")
		for _, c := range slices.Backward(changes) {
			wantRefusal(s.t, s.Node, c[0]+"?dry_run=true", c[1], 409, "keeps committing")
			wantRefusal(s.t, s.Node, c[0], c[1], 409, "assign()")
		}
		<-done
		for _, c := range changes { // it has just been stopped
			s.Change(s.t, c[0], c[1])
		}
		s.Change(s.t, resume, "")

		<-s.commitEvery(time.Minute, 3)
		wantRefusal(s.t, s.Node, pause, `{}`, 409, "commits every 1m0s")
		wantRefusal(s.t, s.Node, resetG, changes[0][1], 200, "commits every 1m0s")
		time.Sleep(90 * time.Second)
		s.Change(s.t, pause, `{}`)
	})
}

// The first member has left before the record came, so only one has failed to commit it.
func TestDepartureBeforeARecordIsNoCrash(t *testing.T) {
	onLagStage(t, func(s *lagStage) {
		s.Change(s.t, resetG, `{"offsets": {"orders": {"0": 0, "1": 0}}}`)
		visit := func() {
			time.Sleep(time.Second)
			m := s.member(kgo.DisableAutoCommit())
			s.awaitMembers(1)
			m.Close()
			time.Sleep(time.Second)
		}
		visit()
		s.produce(1)
		visit()
		time.Sleep(time.Minute)
		if g := s.want("has no members"); strings.Contains(fmt.Sprint(g.Causes), "crash on a record") {
			s.t.Errorf("the causes are %q", g.Causes)
		}
		visit()
		s.want("crash on a record")
	})
}
