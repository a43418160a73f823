package group

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/streams"
	"chronik/internal/testing/coordtest"
	"chronik/test/lib/golden"
)

// application is a machine with the streams group "g", which reads topic "in" through the
// repartition topic "r" into a store with the changelog "log".
type application struct {
	*script
	config config.StreamsGroups
}

func newApplication(t *testing.T) *application {
	a := &application{newScript(t), config.StreamsGroups{SessionTimeout: 45 * time.Second, HeartbeatInterval: 5 * time.Second, MaxSize: 100}}
	a.limits.Streams = func(string) config.StreamsGroups { return a.config }
	a.partition(2, "in", "r", "log")
	return a
}

func (a *application) partition(n int, topics ...string) {
	a.topics = &fakeTopics{topics: map[string]fakeTopic{}}
	for _, name := range topics {
		a.topics.topics[name] = fakeTopic{id: topicID(int(name[0])), partitions: n}
	}
	a.m.TopicsChanged(nil)
}

func (a *application) reload(log []coordinator.Record) {
	a.t.Helper()
	a.fresh()
	a.Log = log
	if err := coordtest.Replay(a.m, log); err != nil {
		a.t.Fatal(err)
	}
	a.Do(a.m.Loaded)
}

func (a *application) view() View {
	v, _ := a.m.View("g", a.Now)
	return v
}

func (a *application) want(what string, got any, want string) {
	a.t.Helper()
	if fmt.Sprint(got) != want {
		a.t.Fatalf("%s: %v, want %s", what, got, want)
	}
}

// streamThread is a client. The first letter of its ID is its process.
type streamThread struct {
	id        string
	epoch     int32
	told      streams.Tasks // its last assignment
	runs      streams.Tasks
	reported  streams.Tasks // nil after an error
	endpoints endpoints
	statuses  []int8
}

func (th *streamThread) request() *kmsg.StreamsGroupHeartbeatRequest {
	r := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	r.Group, r.MemberID, r.MemberEpoch, r.EndpointInformationEpoch = "g", th.id, th.epoch, th.endpoints.epoch
	if th.reported == nil || !th.reported.Same(th.runs) {
		r.ActiveTasks, r.StandbyTasks, r.WarmupTasks = th.runs.Rows(streams.Active), th.runs.Rows(streams.Standby), []kmsg.TaskIDs{}
	}
	if th.epoch == epochJoin {
		r.RebalanceTimeoutMillis, r.ProcessID = 30_000, new(th.id[:1])
		r.UserEndpoint = &kmsg.StreamsGroupHeartbeatRequestUserEndpoint{Host: th.id[:1], Port: 40_000}
		r.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{Epoch: 1, Subtopologies: []streams.Subtopology{
			{SubtopologyID: "0", SourceTopics: []string{"in"}, RepartitionSinkTopics: []string{"r"}},
			{SubtopologyID: "1", RepartitionSourceTopics: []kmsg.TopicInfo{{Topic: "r", ReplicationFactor: 3}},
				StateChangelogTopics: []kmsg.TopicInfo{{Topic: "log", Configs: []kmsg.TopicInfoConfig{{Key: "cleanup.policy", Value: "compact"}}}},
				CopartitionGroups:    []streams.CopartitionGroup{{RepartitionSourceTopics: []int16{0}}}},
		}}
	}
	return r
}

// receive starts new tasks at once. Revoked tasks run until the test stops them.
func (th *streamThread) receive(resp StreamsAnswer) {
	th.epoch, th.reported, th.statuses = resp.MemberEpoch, th.runs, nil
	if told := streams.TasksOf(resp.ActiveTasks, resp.StandbyTasks); told != nil {
		th.told = told
		th.runs = streams.TasksOf(append(th.runs.Rows(streams.Active), resp.ActiveTasks...), append(th.runs.Rows(streams.Standby), resp.StandbyTasks...))
	}
	if th.endpoints.epoch = resp.EndpointInformationEpoch; resp.PartitionsByUserEndpoint != nil {
		th.endpoints.rows = resp.PartitionsByUserEndpoint
	}
	for _, s := range resp.Status {
		th.statuses = append(th.statuses, s.StatusCode)
	}
}

func (a *application) send(req *kmsg.StreamsGroupHeartbeatRequest) (resp StreamsAnswer, err error) {
	r := &StreamsHeartbeatRequest{StreamsGroupHeartbeatRequest: req, ClientID: "c", ClientHost: "/h"}
	if err = r.Prepare(); err == nil {
		a.Do(func(tx *coordinator.Tx) { resp, err = a.m.StreamsHeartbeat(tx, r) })
	}
	return resp, err
}

type streamsChange = func(*kmsg.StreamsGroupHeartbeatRequest)

func leaves(r *kmsg.StreamsGroupHeartbeatRequest) { r.MemberEpoch, r.Topology = epochLeave, nil }

// beat sends a heartbeat that must have the given result.
func (a *application) beat(th *streamThread, want error, changes ...streamsChange) *streamThread {
	a.t.Helper()
	r, written := th.request(), len(a.Log)
	for _, change := range changes {
		change(r)
	}
	if resp, err := a.send(r); !errors.Is(err, want) || err != nil && len(a.Log) > written {
		a.t.Fatalf("heartbeat of %s: %v and %d records, want %v", th.id, err, len(a.Log)-written, want)
	} else if err == nil {
		th.receive(resp)
	}
	return th
}

func (a *application) start(id string, changes ...streamsChange) *streamThread {
	a.t.Helper()
	return a.beat(&streamThread{id: id}, nil, changes...)
}

func (a *application) settle(threads ...*streamThread) {
	a.t.Helper()
	for range 6 {
		for _, th := range threads {
			th.runs = th.told
			a.beat(th, nil)
		}
	}
}

func inputCommit(member string, epoch, partition int32) *Commit {
	return &Commit{Group: "g", Version: 9, Generation: epoch, MemberID: member, RetentionMillis: -1,
		Topics: []CommitTopic{{Name: "in", ID: topicID('i'), Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: 7}}}}}
}

func (a *application) commits(r *Commit, want error) {
	a.t.Helper()
	var err error
	if a.Do(func(tx *coordinator.Tx) { _, err = a.m.Commit(tx, r) }); !errors.Is(err, want) {
		a.t.Fatalf("commit of %q in epoch %d: %v, want %v", r.MemberID, r.Generation, err, want)
	}
}

func TestStreamsStatuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newApplication(t)
		a.config.InitialRebalanceDelay = 3 * time.Second
		x := a.start("x")
		a.want("during the delay", []any{x.statuses, x.told, a.view().State}, "[[5] map[] Assigning]")
		a.Advance(3*time.Second, a.Do)
		a.want("after it", a.beat(x, nil).told.Sorted(), "[0_0 0_1 1_0 1_1]")

		a.partition(2)
		a.settle(x)
		v := a.view()
		a.want("without topics", []any{x.statuses, x.told, v.State, len(a.m.List([]string{"not_ready"}, nil))}, "[[1] map[] NotReady 1]")
		a.want("waits for", v.WaitsFor, "[topics that fit its topology: Source topics in are missing]")
		v.KeepTopics(func(topic string) bool { return topic != "in" })
		a.want("for a user without the topic", v.WaitsFor, "[topics that fit its topology]")
		a.partition(2, "in", "r", "log")

		y := a.start("y", func(r *kmsg.StreamsGroupHeartbeatRequest) { r.Topology.Epoch = 0 })
		a.want("older topology", y.statuses, "[0]")
		a.beat(y, nil, leaves, func(r *kmsg.StreamsGroupHeartbeatRequest) { r.ShutdownApplication = true })
		a.reload(a.Log)
		a.want("after a shutdown and a failover", a.beat(x, nil).statuses, "[4]")
		a.beat(x, nil, leaves)
		a.want("after a restart", a.start("z").statuses, "[5]")
	})
}

func TestStreamsRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newApplication(t)
		other := func(r *kmsg.StreamsGroupHeartbeatRequest) { r.Topology.Subtopologies[1].StateChangelogTopics = nil }
		a.beat(&streamThread{id: "x", epoch: 2}, kafka.ErrGroupIDNotFound)
		a.limits.RecordMaxBytes = 50
		a.beat(&streamThread{id: "x"}, kafka.ErrStreamsInvalidTopology)
		a.limits.RecordMaxBytes = 200
		x := a.start("x")
		a.want("tasks that fit in no record", x.statuses, "[2]")
		a.limits.RecordMaxBytes = 1 << 20
		a.settle(x)
		a.beat(&streamThread{id: "y", epoch: 2}, kafka.ErrUnknownMemberID)
		a.beat(&streamThread{id: "x", epoch: 9}, kafka.ErrFencedMemberEpoch)
		a.beat(&streamThread{id: "x", epoch: x.epoch, runs: streams.Tasks{{Subtopology: "0", Partition: 2}: 0}}, kafka.ErrInvalidRequest)
		for _, change := range []streamsChange{
			other,
			func(r *kmsg.StreamsGroupHeartbeatRequest) { r.InstanceID = new("i") },
			func(r *kmsg.StreamsGroupHeartbeatRequest) { r.Topology = nil },
			func(r *kmsg.StreamsGroupHeartbeatRequest) { r.ProcessID = new(strings.Repeat("p", streamsMemberMax)) },
		} {
			a.beat(&streamThread{id: "y"}, kafka.ErrInvalidRequest, change)
		}
		a.config.MaxSize = 1
		a.beat(&streamThread{id: "y"}, kafka.ErrGroupMaxSizeReached)
		a.beat(a.start("x"), nil, leaves)
		a.start("y", other)
		a.reload(a.Log)
		d, _ := a.m.StreamsDescribe("g")
		a.want("topics of the new topology", d.Topics, "[in r]")
	})
}

func TestStreamsTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, failover := range []bool{false, true} {
			a := newApplication(t)
			x, y := a.start("x"), a.start("y")
			if a.beat(x, nil); failover {
				a.reload(a.Log)
			}
			a.want("waits for", a.view().WaitsFor[0], "x: to revoke task 0_1, task 1_1")
			a.Advance(29*time.Second, a.Do)
			a.beat(x, nil)
			a.Advance(time.Second, a.Do)
			a.beat(x, kafka.ErrUnknownMemberID)
			a.Advance(15*time.Second, a.Do)
			a.beat(y, kafka.ErrUnknownMemberID)
		}
	})
}

func TestStreamsCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newApplication(t)
		x, y := a.start("x"), a.start("y")
		first := x.epoch
		a.settle(x, y)
		a.commits(inputCommit("x", first, 1), kafka.ErrStaleMemberEpoch)
		a.beat(y, nil, leaves)
		a.settle(x)
		a.reload(a.Log)
		a.commits(inputCommit("x", first, 0), nil)
		a.commits(inputCommit("x", first, 1), kafka.ErrStaleMemberEpoch) // y had the task in between
		a.commits(inputCommit("x", x.epoch, 1), nil)
		a.commits(inputCommit("x", x.epoch+1, 1), kafka.ErrStaleMemberEpoch)
		a.commits(inputCommit("", -1, 1), kafka.ErrUnknownMemberID)
		a.Do(func(tx *coordinator.Tx) {
			a.want("transaction", errors.Is(a.m.validateTxnCommit(tx, inputCommit("x", first, 1)), kafka.ErrIllegalGeneration), "true")
			a.want("fetch", errors.Is(a.m.ValidateFetch("g", &x.id, first), kafka.ErrStaleMemberEpoch), "true")
			a.want("delete", errors.Is(a.m.Delete(tx, "g"), kafka.ErrNonEmptyGroup), "true")
			left, _ := a.m.Copy(tx, &Copy{Group: "g", Topics: inputCommit("", -1, 0).Topics, Current: func(kafka.TopicID) bool { return true }})
			a.want("not copied by a link", left.InUse, "[in]")
			a.m.expireGroup(tx, "g", new(a.m.limits()), nil)
		})
		a.want("offsets for a backup", len(a.m.Views()[0].Offsets), "2")
		a.beat(x, nil, leaves)
		a.Do(func(tx *coordinator.Tx) { a.m.expireGroup(tx, "g", new(a.m.limits()), nil) })
		a.reload(a.Log)
		a.want("groups after expiry", a.m.Views(), "[]")
	})
}

func TestStreamsMigrationKeepsOffsets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newApplication(t)
		check := func(want string) {
			t.Helper()
			for _, log := range [][]coordinator.Record{compactedLog(a.Log), a.Log} {
				a.reload(log)
				a.want("type, offsets and groups", []any{a.view().Type, len(a.view().Offsets), len(a.m.Views())}, want)
			}
		}
		joinClassic := func() {
			r := &JoinRequest{JoinGroupRequest: &kmsg.JoinGroupRequest{Version: 3, Group: "g", SessionTimeoutMillis: 10_000, RebalanceTimeoutMillis: 10_000,
				ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "stream"}}}}
			r.Prepare()
			a.Do(func(tx *coordinator.Tx) { a.m.Join(tx, r, coordinator.NewPromise[*kmsg.JoinGroupResponse]()) })
		}
		a.commits(inputCommit("", -1, 0), nil) // as a restore or a link does
		for range 2 {
			x := a.start("x")
			joinClassic()
			check("[streams 1 1]")
			a.beat(x, nil, leaves)
			joinClassic()
			a.beat(&streamThread{id: "y"}, kafka.ErrGroupIDNotFound)
			a.Advance(time.Minute, a.Do)
			check("[classic 1 1]")
		}
	})
}

// Records have the bytes in format-streams-groups.md, and hold the whole state.
func TestFormatsOfStreamsGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newApplication(t)
		a.config.StandbyReplicas = 1
		x, _ := a.start("x"), a.start("y", func(r *kmsg.StreamsGroupHeartbeatRequest) {
			r.RackID, r.UserEndpoint, r.ShutdownApplication = new("rack"), nil, true
			r.ClientTags = []kmsg.StreamsGroupHeartbeatRequestClientTag{{Key: "zone", Value: "a"}}
		})
		a.beat(x, nil)
		records := func() map[string]coordinator.Record {
			g := a.m.groups["g"].(*streamsGroup)
			return map[string]coordinator.Record{
				"17 epoch": g.epochRecord(), "19 member with endpoint": g.members["x"].record("g"), "19 member with tags": g.members["y"].record("g"),
				"20 target epoch": g.targetEpochRecord(), "21 target": g.targetRecord("x"), "22 assignment": g.progressRecord("x"),
				"23 topology": topologyRecord("g", g.topology),
			}
		}
		written := records()
		var log []coordinator.Record
		for name, r := range written { // in any order
			log = append(log, coordinator.Record{Key: golden.Check(t, name+", key", r.Key), Value: golden.Check(t, name+", value", r.Value)})
			for n := range r.Value {
				if a.m.Replay(coordinator.Replayed{Record: coordinator.Record{Key: r.Key, Value: r.Value[:n]}}) == nil {
					t.Errorf("%s: the first %d bytes were accepted", name, n)
				}
			}
		}
		if a.reload(log); !reflect.DeepEqual(records(), written) {
			t.Errorf("after a replay: %x, want %x", records(), written)
		}
	})
}

func TestStreamsLongSubtopologyID(t *testing.T) {
	a, long := newApplication(t), strings.Repeat("x", 256)
	a.partition(2, "in") // without a layout, any reported task is valid
	th := a.beat(&streamThread{id: "a1"}, kafka.ErrStreamsInvalidTopology, func(r *kmsg.StreamsGroupHeartbeatRequest) {
		r.Topology.Subtopologies[0].SubtopologyID = long
	})
	a.beat(th, nil)
	th.runs = streams.Tasks{{Subtopology: long}: 0}
	a.beat(th, kafka.ErrInvalidRequest)
}

func TestStreamsLayoutIsKept(t *testing.T) {
	a := newApplication(t)
	a.partition(2, "in")
	th := a.beat(&streamThread{id: "a1"}, nil)
	g := a.m.groups["g"].(*streamsGroup)
	first := g.layout
	a.partition(2, "in", "other")
	a.beat(th, nil)
	a.want("same layout for the same topics", g.layout == first, "true")

	a.partition(2, "in", "r", "log")
	for _, recordMax := range []int{1 << 10, 1 << 20} {
		a.limits.RecordMaxBytes = recordMax
		a.beat(th, nil)
		a.want("ready", g.ready(), fmt.Sprint(recordMax == 1<<20))
	}
}
