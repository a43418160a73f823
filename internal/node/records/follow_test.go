package records

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/http/api"
)

// following is a stream in a synctest bubble.
type following struct {
	*cluster
	stop context.CancelFunc
	done chan error

	got struct {
		sync.Mutex
		api.RecordsEvent
		cursor string
	}
}

func (c *cluster) follow(g *Range, rate int64) *following {
	ctx, stop := context.WithCancel(c.t.Context())
	f := &following{cluster: c, stop: stop, done: make(chan error, 1)}
	go func() {
		f.done <- c.reader().Follow(ctx, g, rate, func(e *api.RecordsEvent, cursor string) error {
			f.got.Lock()
			defer f.got.Unlock()
			f.got.Records, f.got.Warnings = append(f.got.Records, e.Records...), append(f.got.Warnings, e.Warnings...)
			f.got.Skipped, f.got.cursor = f.got.Skipped+e.Skipped, cursor
			return nil
		})
	}()
	synctest.Wait()
	return f
}

// after changes the cluster, and checks what the stream sends then.
func (f *following) after(change func(), records, warning string) (skipped int64) {
	f.t.Helper()
	f.mu.Lock()
	change()
	f.mu.Unlock()
	time.Sleep(2 * warnAfter)
	f.got.Lock()
	defer f.got.Unlock()
	e := f.got.RecordsEvent
	f.got.RecordsEvent = api.RecordsEvent{}
	if got := namesOf(f.t, e.Records); !slices.Equal(got, strings.Fields(records)) {
		f.t.Errorf("records %v, want %s", got, records)
	}
	if warning == "" && len(e.Warnings) > 0 || warning != "" && (len(e.Warnings) != 1 || !strings.Contains(e.Warnings[0], warning)) {
		f.t.Errorf("warnings %q, want %q", e.Warnings, warning)
	}
	return e.Skipped
}

func TestFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		add := func(p int32, n int) { c.add(p, record.None, 0, 0, make([]int64, n)...) }
		add(0, 1)
		g := c.whole(false)
		g.Spans[0].From, g.Spans[1].From = AtEnd, AtEnd
		f := c.follow(g, 0)
		f.after(func() { add(0, 2); add(1, 1) }, "0@1 0@2 1@0", "")
		f.after(func() {
			c.before = func(node kafka.BrokerID, _ kmsg.Request) error {
				return map[kafka.BrokerID]error{2: errors.New("down")}[node]
			}
			add(0, 1)
			add(1, 1)
		}, "0@3", "partition 1: down")
		f.after(func() { c.before = nil }, "1@1", "partition 1: it is back")
		f.after(func() { c.logs = append(c.logs, &testLog{}); add(2, 1) }, "2@0", "")
		f.after(func() { add(0, 3); c.logs[0].start = 6 }, "0@6", "partition 0: 2 offsets were deleted")
		f.after(func() { *c.logs[2] = testLog{} }, "", "partition 2: the end has moved back")
		f.after(func() { add(2, 1) }, "2@0", "")

		f.stop()
		<-f.done
		add(1, 1)
		resumed, err := ParseCursor(f.got.cursor, kafka.TopicID{1}, 3)
		if err != nil || !resumed.Endless() {
			t.Fatal(resumed, err)
		}
		f = c.follow(resumed, 0)
		f.after(func() {}, "1@2", "")
		f.after(func() { c.logs = nil }, "", "")
		if err := <-f.done; !errors.Is(err, ErrDeleted) {
			t.Error(err)
		}
	})
}

// Only this node cannot reach the leader, so the leader epoch stays. Once the partition has its
// start, the time no longer matters: an added partition is read whole.
func TestFollowPartitionThatIsUnreachableAtFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		add := func(p int32, age time.Duration) { c.add(p, record.None, 0, 0, time.Now().Add(-age).UnixMilli()) }
		add(0, time.Second)
		c.before = func(node kafka.BrokerID, _ kmsg.Request) error {
			return map[kafka.BrokerID]error{1: errors.New("down")}[node]
		}
		g := c.whole(false)
		g.Spans[0].From = AtEnd
		f := c.follow(g, 0)
		defer f.stop()
		time.Sleep(2 * time.Second)
		f.after(func() {
			add(0, 0)
			c.logs = append(c.logs, &testLog{})
			add(1, time.Hour)
			c.before = nil
		}, "0@1 1@0", "partition 0: it was unavailable when the stream began")
		f.after(func() { c.logs = append(c.logs, &testLog{}); add(2, time.Hour) }, "2@0", "")
	})
}

func TestFollowAtRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		f := c.follow(c.whole(false), 4)
		defer f.stop()
		skipped := f.after(func() {
			c.add(0, record.None, 0, 0, make([]int64, 100)...)
			c.add(1, record.None, 0, 0, 0)
		}, "0@97 0@98 0@99 1@0", "")
		if skipped != 97 {
			t.Errorf("%d offsets skipped", skipped)
		}
	})
}

// ListOffsets names topics, so it also answers for a new topic with the same name.
func TestFollowRecreatedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCluster(t, 1).reader()
		deleted := time.Now().Add(time.Second)
		r.topic.Partitions = func() int32 { return map[bool]int32{true: 1}[time.Now().Before(deleted)] }
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		g := &Range{All: true, Since: NoTime, Until: NoTime}
		if err := r.Follow(ctx, g, 0, func(*api.RecordsEvent, string) error { return nil }); !errors.Is(err, ErrDeleted) {
			t.Error(err)
		}
	})
}
