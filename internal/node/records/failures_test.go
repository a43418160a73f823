package records

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/http/api"
)

// A download must not be taken for a gap.
func TestSlowBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.add(0, record.None, 0, 0, 1, 2)
		c.logs[0].tieredTo, c.logs[0].pending = 2, 1000
		g := c.whole(false)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := c.reader().Page(ctx, g, roomy); !errors.Is(err, errBucket) {
			t.Fatal(err)
		}
		c.logs[0].pending = 10
		if got := c.pages(c.reader(), g, roomy); len(got) != 2 {
			t.Errorf("records %v", got)
		}
	})
}

// A deadline that ends during the last attempt does not blame the node for the bucket.
func TestDeadlineKeepsTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.add(0, record.None, 0, 0, 1, 2)
		c.logs[0].tieredTo, c.logs[0].pending = 2, 1000
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c.before = func(kafka.BrokerID, kmsg.Request) error {
			if c.fetches < 3 {
				return nil
			}
			cancel()
			return errors.New("node 1 does not respond")
		}
		if err := c.reader().One(ctx, 0, 0, func(*record.View) {}); !errors.Is(err, errBucket) {
			t.Fatal(err)
		}
	})
}

func TestLimitOfTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		for range 4 {
			c.add(0, record.None, 0, fetchMin, 1)
		}
		ctx, cancel := context.WithCancel(t.Context())
		c.before = func(_ kafka.BrokerID, req kmsg.Request) error {
			if req.Key() == int16(kmsg.Fetch) {
				cancel()
			}
			return nil
		}
		g := c.whole(false)
		page, err := c.reader().Page(ctx, g, roomy)
		if err != nil || len(page.Records) != 1 || page.Limit != "time" || !page.More || page.Partitions[0].Error != "" {
			t.Fatalf("%+v, %v", page, err)
		}
		if got := c.pages(c.reader(), g, roomy); !slices.Equal(got, []string{"0@1", "0@2", "0@3"}) {
			t.Errorf("the next pages have %v", got)
		}
	})
}

func TestUnreadableTopicNamesEachCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.before = func(node kafka.BrokerID, _ kmsg.Request) error {
			if node == 2 {
				return errors.New("node 2 is down")
			}
			return errNoLeader
		}
		_, err := c.reader().Page(t.Context(), c.whole(true), roomy)
		want := fmt.Sprintf("no partition can be read: partitions 0, 2: %v; partition 1: node 2 is down", errNoLeader)
		if !errors.Is(err, errNoLeader) || err.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
	})
}

// A page names the partition that it lacks, and a later page has its records.
func TestDeadNode(t *testing.T) {
	for _, newest := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 2)
			c.add(0, record.None, 0, 0, 1)
			c.add(1, record.None, 0, 0, 2)
			c.before = func(node kafka.BrokerID, _ kmsg.Request) error {
				return map[kafka.BrokerID]error{2: errors.New("node 2 is down")}[node]
			}
			page, err := c.reader().Page(t.Context(), c.whole(newest), roomy)
			if err != nil || len(page.Records) != 1 || !page.More || page.Partitions[1].Error != "node 2 is down" {
				t.Fatalf("%+v, %v", page, err)
			}
			only := &Range{Since: NoTime, Until: NoTime, Spans: []Span{{1, Open, Open}}}
			if _, err := c.reader().Page(t.Context(), only, roomy); err == nil {
				t.Error("a page without any partition is no error")
			}
			c.before = nil
			g, _ := ParseCursor(page.Next, kafka.TopicID{1}, 2)
			if got := c.pages(c.reader(), g, roomy); !slices.Equal(got, []string{"1@0"}) {
				t.Errorf("the next pages have %v", got)
			}
		})
	}
}

// retainAtFetch moves the start of the first partition just before a fetch.
func (c *cluster) retainAtFetch(n int, start kafka.Offset) {
	c.before = func(_ kafka.BrokerID, req kmsg.Request) error {
		if req.Key() == int16(kmsg.Fetch) && c.fetches == n {
			c.logs[0].start = start
		}
		return nil
	}
}

func TestRetentionWhileReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		filled := func() *cluster {
			c := newCluster(t, 1)
			for range 4 {
				c.add(0, record.None, 0, fetchMin, 1)
			}
			return c
		}
		for _, newest := range []bool{false, true} {
			c := filled()
			c.retainAtFetch(1, 3)
			page, err := c.reader().Page(t.Context(), c.whole(newest), roomy)
			want, deleted := []string{"0@0", "0@3"}, int64(2)
			if newest {
				want, deleted = []string{"0@3"}, 0
			}
			if err != nil || !slices.Equal(namesOf(t, page.Records), want) || page.More || page.Partitions[0].Deleted != deleted {
				t.Errorf("newest %v: %v, %+v, %v", newest, namesOf(t, page.Records), page.Partitions, err)
			}
		}
		// An export may start later, but must not have a hole.
		for fetch, want := range map[int]string{0: "", 1: "the offsets below 3 were deleted"} {
			c, count := filled(), 0
			c.retainAtFetch(fetch, 3)
			err := c.reader().Each(t.Context(), c.whole(false), func(int32, *record.View) bool { count++; return true })
			if count != 1 || (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("deleted at fetch %d: %d records, %v", fetch, count, err)
			}
		}
	})
}

func TestDamagedBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.add(0, record.None, 0, 10, 1)
		c.logs[0].batches[0][record.HeaderSize+12]++
		if _, err := c.reader().Page(t.Context(), c.whole(true), roomy); !errors.Is(err, kafka.ErrCorruptMessage) {
			t.Error(err)
		}
	})
}

// Damage that may hide a transaction's marker fails read_committed, also for the intact records.
func TestUncommittedReadNeedsNoMarker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.add(0, record.None, 1, 0, 10)
		c.logs[0].inDoubt = true
		r := c.reader()
		if _, err := r.Page(t.Context(), c.whole(false), roomy); !errors.Is(err, kafka.ErrCorruptMessage) {
			t.Errorf("read_committed: %v", err)
		}
		r.Uncommitted = true
		page, err := r.Page(t.Context(), c.whole(false), roomy)
		if err != nil || len(page.Records) != 1 || page.Records[0].TransactionState != api.RecordPending {
			t.Errorf("read_uncommitted: %+v, %v", page, err)
		}
	})
}
