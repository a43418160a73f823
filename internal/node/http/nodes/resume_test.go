package nodes

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
)

// fromLatest gives franz-go the default of the other clients.
func fromLatest() kgo.Opt { return kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()) }

func (c pauseCluster) deleteBelow(t *testing.T, offset int64) {
	t.Helper()
	var below kadm.Offsets
	below.AddOffset("jobs", 0, offset, -1)
	if done, err := kadm.NewClient(c.producer).DeleteRecords(t.Context(), below); err != nil || done.Error() != nil {
		t.Fatal(done, err)
	}
}

func (c pauseCluster) wantCommitted(t *testing.T, want int64) {
	t.Helper()
	offsets, err := kadm.NewClient(c.producer).FetchOffsets(t.Context(), "g")
	if got, ok := offsets.Lookup("jobs", 0); err != nil || !ok || got.At != want {
		t.Fatalf("the group has %+v, %v; want offset %d", offsets, err, want)
	}
}

func TestResumeContinuesAtTheOldestRecord(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newPauseCluster(t, 3, false)
		other := int(c.Nodes[0].Groups.LeaderOf("g")) % 3
		c.Nodes[other].Change(t, "PUT /v1/group-pauses/g", "")
		nodetest.ProduceAll(t, c.producer, "jobs", 0, 5)
		c.deleteBelow(t, 2)
		want := []api.OvertakenOffset{{Topic: "jobs", From: 0, To: 2}}
		plan := c.Nodes[other].Change(t, "DELETE /v1/group-pauses/g?dry_run=true", "").Pause
		c.wantCommitted(t, 0)
		done := c.Nodes[other].Change(t, "DELETE /v1/group-pauses/g", "").Pause
		if !slices.Equal(plan.Overtaken, want) || !slices.Equal(done.Overtaken, want) {
			t.Errorf("planned %+v, and moved %+v", plan.Overtaken, done.Overtaken)
		}
		c.powerCut()
		wantReceived(t, c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("jobs"), fromLatest()), "234")
	})
}

func TestTimedPauseEndsAtTheOldestRecord(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newPauseCluster(t, 1, false)
		member := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("jobs"), fromLatest())
		c.Nodes[0].Change(t, "PUT /v1/group-pauses/g", `{"for_ms": "30s"}`)
		nodetest.ProduceAll(t, c.producer, "jobs", 0, 5)
		c.deleteBelow(t, 2)
		wantReceived(t, member, "234")
		_, timeline := c.Nodes[0].Request(t, "GET /v1/timeline", "")
		if !strings.Contains(timeline, "jobs/0 from offset 0 to 2") {
			t.Errorf("the timeline lacks the loss: %s", timeline)
		}
	})
}

// After an outage, the controller is back before the coordinator and the topic's leader.
func TestPauseThatEndsDuringAnOutageEndsAtTheOldestRecord(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newPauseCluster(t, 3, false)
		c.Nodes[0].Change(t, "PUT /v1/group-pauses/g", `{"for_ms": "30s"}`)
		nodetest.ProduceAll(t, c.producer, "jobs", 0, 5)
		c.deleteBelow(t, 2)
		for i := range c.Nodes {
			c.Stop(i)
		}
		time.Sleep(time.Minute)
		c.StartAll()
		time.Sleep(30 * time.Second)
		if c.Nodes[0].Image().Paused("g") {
			t.Fatal("the pause has not ended")
		}
		c.wantCommitted(t, 2)
	})
}

func TestPauseEndsWithoutALeader(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newPauseCluster(t, 3, false)
		c.ChangeEverywhere(t, "POST /v1/topics", `{"name": "single", "partitions": 1, "replicas": 1}`)
		c.Nodes[0].Change(t, "PATCH /v1/offsets/g", `{"to": "start", "topics": ["single"]}`)
		img := c.Nodes[0].Image()
		leader := int(img.Partition(img.Topic("single").TopicPartition(0)).Leader) - 1
		n := c.Nodes[(leader+1)%3]
		n.Change(t, "PUT /v1/group-pauses/g", `{"for_ms": "30s"}`)
		c.Stop(leader)
		time.Sleep(time.Minute)
		if !n.Image().Paused("g") {
			t.Fatal("the pause has not waited for the leader")
		}
		time.Sleep(time.Minute)
		if n.Image().Paused("g") {
			t.Fatal("the pause has not ended")
		}
	})
}

// The group has not asked for the records that the topic "old" had before it subscribed.
func TestResumeReadsATopicCreatedDuringThePause(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newPauseCluster(t, 1, false)
		n := c.Nodes[0]
		n.Change(t, "POST /v1/topics", `{"name": "old", "partitions": 1}`)
		nodetest.ProduceAll(t, c.producer, "old", 5, 7)
		time.Sleep(time.Minute)
		n.Change(t, "PUT /v1/group-pauses/g", "")
		n.Change(t, "POST /v1/topics", `{"name": "new", "partitions": 1}`)
		nodetest.ProduceAll(t, c.producer, "new", 0, 2)
		member := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("jobs", "old", "new"), fromLatest())
		wantReceived(t, member, "")
		nodetest.ProduceAll(t, c.producer, "old", 7, 8)
		effects := n.Change(t, "DELETE /v1/group-pauses/g", "").Pause.ResumeEffects(false)
		// A reset of the whole topic would give up unread records in other partitions.
		advice := regexp.MustCompile("--topic old/0 --to (\\S+) --running`").FindStringSubmatch(
			strings.Join(effects, "\n"))
		if advice == nil {
			t.Fatalf("the resume does not name the partition without an offset: %q", effects)
		}
		wantReceived(t, member, "01")
		n.Change(t, "PATCH /v1/offsets/g",
			`{"to": "`+advice[1]+`", "topics": ["old"], "running": true, "with_unread": true}`)
		wantReceived(t, member, "7")
	})
}

func TestTimedPauseNamesPartitionsWithoutAnOffset(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newPauseCluster(t, 1, false)
		n := c.Nodes[0]
		n.Change(t, "POST /v1/topics", `{"name": "old", "partitions": 1}`)
		nodetest.ProduceAll(t, c.producer, "old", 0, 1)
		n.Change(t, "PUT /v1/group-pauses/g", `{"for_ms": "30s"}`)
		c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("jobs", "old"), fromLatest())
		time.Sleep(10 * time.Second)
		n.Change(t, "DELETE /v1/group-pauses/g?dry_run=true", "")
		for _, want := range []int{0, 1} {
			time.Sleep(time.Second)
			if _, timeline := n.Request(t, "GET /v1/timeline", ""); strings.Count(timeline, "in old/0") != want {
				t.Errorf("want %d entries about the partition: %s", want, timeline)
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestResumeReadsAnEmptyTopicAddedDuringThePause(t *testing.T) {
	for protocol, options := range map[string][]kgo.Opt{
		"classic":  {kgo.Balancers(kgo.RangeBalancer())},
		"consumer": {kgo.ServerSideBalancer()},
	} {
		nodetest.Sub(t, protocol, func(t *testing.T) {
			c := newPauseCluster(t, 1, false)
			n := c.Nodes[0]
			n.Change(t, "POST /v1/topics", `{"name": "old", "partitions": 1}`)
			n.Change(t, "PUT /v1/group-pauses/g", "")
			member := c.Client(append(options, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("jobs", "old"), fromLatest())...)
			wantReceived(t, member, "")
			nodetest.ProduceAll(t, c.producer, "old", 0, 2)
			if effects := n.Change(t, "DELETE /v1/group-pauses/g", "").Pause.ResumeEffects(false); len(effects) > 0 {
				t.Errorf("the resume reports %q", effects)
			}
			wantReceived(t, member, "01")
		})
	}
}

func TestPausedGroupDoesNotExpire(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		cluster := nodetest.NewCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t), "group.max.idle.ms=60000",
			"offsets.retention.check.interval.ms=10000")
		c := pauseCluster{groupsCluster{Cluster: cluster}, cluster.Client()}
		n := c.Nodes[0]
		n.Change(t, "POST /v1/topics", `{"name": "jobs", "partitions": 1}`)
		for _, group := range []string{"g", "idle"} {
			n.Change(t, "PATCH /v1/offsets/"+group, `{"to": "start", "topics": ["jobs"]}`)
		}
		n.Change(t, "PUT /v1/group-pauses/g", "")
		time.Sleep(3 * time.Minute)
		if status, text := n.Request(t, "GET /v1/consumer-groups/idle", ""); status != 404 {
			t.Fatalf("the group that is not paused: %d %s", status, text)
		}
		c.wantCommitted(t, 0)
		n.Change(t, "DELETE /v1/group-pauses/g", "")
		time.Sleep(30 * time.Second)
		c.wantCommitted(t, 0)
	})
}
