package nodes

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

const (
	cancelOrders = `{"topics":["orders"],"cancel":true}`
	forceOrders  = `{"topics":["orders"],"force":true}`
)

func TestBack(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		l := linkedTo(t, openSource...)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 3)
		l.create("")
		l.awaitEnd("orders", 0, 3)
		l.refused("back", orders, "no records of its own")
		l.done("cutover", orders)
		l.write(l.target.Client(t), "orders", 0, 2)          // offsets 3 and 4
		l.transact(l.target, "a", 2, "orders")(kgo.TryAbort) // 5 to 7
		l.await("orders", 0, "the marker", func(p api.LinkedPartitionView) bool { return p.End == 8 })
		end := l.transact(l.target, "b", 2, "orders") // 8 to 10
		var offsets kadm.Offsets
		offsets.AddOffset("orders", 0, 9, -1)
		if err := kadm.NewClient(l.target.Client(t)).CommitAllOffsets(l.ctx, "g", offsets); err != nil {
			t.Fatal(err)
		}
		l.done("back?dry_run=true", orders, "would remove the fence")
		l.wantState("orders", metadata.LinkOpen)
		l.until("open transaction", "back", orders)
		end(kgo.TryCommit)
		l.done("back", orders, "returned 4 records", "offsets differ from 8 on, which is 5 there", "orders-0 9 as 6")
		if l.wantState("orders", metadata.LinkReturned); l.sourceRules() != "" {
			t.Errorf("the source still has %s", l.sourceRules())
		}
		if got, err := l.admin.FetchOffsets(l.ctx, "g"); err != nil || got["orders"][0].At != 6 {
			t.Errorf("offsets at the source: %v, %v", got, err)
		}
		if _, err := produceAs(t, l.target, "orders", 1); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("write to a returned topic: %v", err)
		}

		// Another attempt sends only what the source lacks.
		if l.done("back", cancelOrders); l.sourceRules() != fencedOrders {
			t.Errorf("after the cancellation, the source has the rules %q", l.sourceRules())
		}
		if _, err := produceAs(t, l.target, "orders", 1); err != nil {
			t.Fatal(err)
		}
		l.done("back", orders, "returned 5 records of orders-0, which ends at offset 12 here and at 8 at the source")
		l.wantReturned(8)
	})
}

// wantReturned expects that the source has this cluster's committed records, and no others.
func (l *linked) wantReturned(count int) {
	l.t.Helper()
	here, there := l.committed(l.target, "orders", count), l.committed(l.source, "orders", count)
	if end := l.sourceEnd(); len(here) != count || end != int64(count) {
		l.t.Fatalf("%d records here, and %d offsets at the source; want %d", len(here), end, count)
	}
	for i, r := range there {
		if h := here[i]; !reflect.DeepEqual([]any{r.Key, r.Value, r.Headers, r.Timestamp}, []any{h.Key, h.Value, h.Headers, h.Timestamp}) {
			l.t.Fatalf("the source has another record at offset %d than this cluster at %d", r.Offset, h.Offset)
		}
	}
}

func (l *linked) sourceEnd() int64 {
	l.t.Helper()
	ends, err := l.admin.ListEndOffsets(l.ctx, "orders")
	if err = cmp.Or(err, ends.Error()); err != nil {
		l.t.Fatal(err)
	}
	return ends["orders"][0].Offset
}

// cutOver copies the topic "orders" with some records, and opens it. fields are those of the link.
func (l *linked) cutOver(records int, fields string) {
	l.t.Helper()
	l.write(l.there, "orders", 0, records)
	l.create(fields)
	l.awaitEnd("orders", 0, kafka.Offset(records))
	l.done("cutover", orders)
}

// writeLarge writes records of which a return puts one into each batch.
func (l *linked) writeLarge(records int) {
	l.t.Helper()
	client := l.target.Client(l.t)
	for i := range records {
		r := &kgo.Record{Topic: "orders", Value: bytes.Repeat([]byte{byte(i)}, 300<<10), Headers: []kgo.RecordHeader{{Key: "null"}, {Key: "a", Value: []byte("b")}}}
		if err := client.ProduceSync(l.ctx, r).FirstErr(); err != nil {
			l.t.Fatal(err)
		}
	}
}

func (l *linked) wantOffsetsThere(want map[string]int64) {
	l.t.Helper()
	for group, at := range want {
		all, err := l.admin.FetchOffsets(l.ctx, group)
		got, ok := all.Lookup("orders", 0)
		if !ok {
			got.At = -1
		}
		if err != nil || got.At != at {
			l.t.Errorf("group %s is at offset %d at the source, %v; want %d", group, got.At, err, at)
		}
	}
}

// The operator has no right on groups here.
func TestBackReturnsOnlyOwnOffsetsOfSelectedGroups(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		l := linkedPair(t, startLinkNode(t), startLinkNode(t, "acl=true", "super.users=User:ANONYMOUS", "allow.everyone.if.no.acl.found=true"))
		l.changeRules(l.target, []acl.Rule{linkRule(acl.Deny, "alice", acl.All, acl.Group, "etl")}, nil)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.commitOffset(l.admin, "etl", "orders", 1)
		l.commitOffset(l.admin, "shop-reset", "orders", 3)
		l.cutOver(3, `,"scope":{"groups":["shop-*"]}`)
		here := kadm.NewClient(l.target.Client(t))
		l.awaitOffset(here, "shop-reset", "orders", 3)
		l.commitOffset(l.admin, "shop-reset", "orders", 0)
		l.commitOffset(l.admin, "shop-further", "orders", 3)
		l.transact(l.target, "a", 2, "orders")(kgo.TryCommit) // offsets 3 to 5
		l.await("orders", 0, "the marker", func(p api.LinkedPartitionView) bool { return p.End == 6 })
		l.write(l.target.Client(t), "orders", 0, 2)
		for group, at := range map[string]int64{"etl": 8, "shop-further": 1, "shop-old": 2, "shop-marker": 5, "shop-after": 6, "shop-within": 7, "shop-end": 8} {
			l.commitOffset(here, group, "orders", at)
		}
		l.done("back", orders, "offsets differ from 6 on, which is 5 there", "does not return their offsets: etl", `"shop-further" is further`)
		l.wantOffsetsThere(map[string]int64{"etl": 1, "shop-reset": 0, "shop-further": 3, "shop-old": 2, "shop-marker": 5, "shop-after": 5, "shop-within": 6, "shop-end": 7})
		l.wantReturned(7)
	})
}

// compact writes other keys until compaction has removed the offsets below one here.
func (l *linked) compact(below int64) {
	l.t.Helper()
	client := l.target.Client(l.t)
	testkit.Eventually(l.t, "compaction", func() bool {
		l.write(client, "orders", 0, 1)
		return l.committed(l.target, "orders", 1)[0].Offset >= below
	})
}

func TestBackFromACompactedTopic(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedPair(t, startLinkNode(t), startLinkNode(t, "log.cleaner.backoff.ms=10"))
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.cutOver(2, "") // the keys 0 and 1
		client := l.target.Client(t)
		l.write(client, "orders", 0, 2)
		l.write(client, "orders", 0, 2)
		l.commitOffset(kadm.NewClient(client), "gap", "orders", 3)
		l.commitOffset(kadm.NewClient(client), "after", "orders", 6)
		l.alterTopic(kadm.NewClient(client), "orders", map[string]*string{"cleanup.policy": new("compact"), "segment.ms": new("10"), "min.cleanable.dirty.ratio": new("0")})
		l.compact(5)
		l.done("back", orders, "offsets differ from 5 on, which is 2 there")
		l.wantOffsetsThere(map[string]int64{"gap": 2, "after": 3})

		l.done("back", cancelOrders)
		l.alterTopic(kadm.NewClient(client), "orders", map[string]*string{"delete.retention.ms": new("1")})
		tombstone := &kgo.Record{Topic: "orders", Key: []byte("1")}
		if err := client.ProduceSync(l.ctx, tombstone).FirstErr(); err != nil {
			t.Fatal(err)
		}
		l.compact(tombstone.Offset + 1)
		const deleted = "may keep keys that were deleted here: orders-0"
		l.refused("back", orders, deleted)
		l.wantState("orders", metadata.LinkOpen)
		l.done("back", `{"topics":["orders"],"force":true}`, deleted)
	})
}

// A return to the source's clients is taken back after they have written.
func TestBackCancelledWatchesTheSource(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t, openSource...)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.cutOver(3, "")
		l.write(l.target.Client(t), "orders", 0, 2)
		l.done("back", orders, "all records have the same offsets")
		l.write(l.there, "orders", 0, 4)
		l.done("back?dry_run=true", cancelOrders, "would open", "would add DENY WRITE")
		l.wantState("orders", metadata.LinkReturned)
		const grown = "grown by 4 offsets since the cutover, which are not copied: orders-0 from offset 5"
		if l.done("back", cancelOrders, grown); l.sourceRules() != fencedOrders {
			t.Errorf("the source has the rules %q", l.sourceRules())
		}
		l.awaitSaid(grown)
		l.write(l.target.Client(t), "orders", 0, 1)
		l.refused("back", orders, "orders-0 offsets 5 to 8")
		l.done("back", forceOrders, "offsets differ from 5 on, which is 9 there", "other producers have written offsets 5 to 8")
	})
}

// stalled is a link whose requests to the source can be held up.
type stalled struct {
	*linked
	disk *vfstest.Mem
	cfg  *config.Config
	// before runs before each large write to the source, which carries one batch of a return.
	before atomic.Pointer[func()]
}

type stalledConn struct {
	net.Conn
	s *stalled
}

func (c stalledConn) Write(p []byte) (int, error) {
	if f := c.s.before.Load(); f != nil && len(p) > 100<<10 {
		(*f)()
	}
	return c.Conn.Write(p)
}

// newStalled has 1 record at the source, and 5 more here.
func newStalled(t *testing.T) *stalled {
	s := &stalled{linked: linkedPair(t, startLinkNode(t), nil), disk: vfstest.NewMem(0), cfg: linkConfig(t)}
	s.start()
	nodetest.CreateTopic(t, s.admin, "orders", 1)
	s.cutOver(1, "")
	s.writeLarge(5)
	s.commitOffset(kadm.NewClient(s.target.Client(t)), "g", "orders", 5)
	return s
}

func (s *stalled) start() {
	s.target = nodetest.NewNode(s.t, s.cfg, s.disk)
	s.target.Deps.Fatal = func(error) {} // its disk may vanish
	s.target.Deps.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := nodetest.Dial(s.t)(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return stalledConn{conn, s}, nil
	}
	if err := s.target.Start(s.ctx); err != nil {
		s.t.Fatal(err)
	}
}

// stall begins a return, and holds its third batch up until release is called.
func (s *stalled) stall() (release func()) {
	var batches atomic.Int32
	held := make(chan struct{})
	release = sync.OnceFunc(func() { close(held) })
	s.t.Cleanup(release)
	s.before.Store(new(func() {
		if batches.Add(1) == 3 {
			<-held
		}
	}))
	testkit.Eventually(s.t, "the third batch", func() bool {
		s.step("back", orders)
		return batches.Load() >= 3
	})
	return release
}

func TestBackSurvivesACrash(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		s := newStalled(t)
		release, first := s.stall(), s.target
		s.disk = s.disk.PowerLoss(rand.New(rand.NewPCG(1, 1)))
		s.start()
		s.done("back", orders, "returned 5 records", "all records have the same offsets")
		release()              // the batch of the first attempt arrives late
		_ = first.Close(s.ctx) // fails without its disk
		s.wantReturned(6)
		s.wantOffsetsThere(map[string]int64{"g": 5})
	})
}

func TestBackNamesRecordsBetweenItsBatches(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		s := newStalled(t)
		release := s.stall()
		s.write(s.there, "orders", 0, 2)
		release()
		s.done("back", orders, "offsets differ from 3 on, which is 5 there", "other producers have written offsets 3 to 4")
		s.wantOffsetsThere(map[string]int64{"g": 7})
	})
}

// The result of the first return must not count for the second, which has more to send.
func TestBackCancelledWhileItSends(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		s := newStalled(t)
		s.stall()()
		testkit.Eventually(t, "the end of the first return, which no request has seen", func() bool {
			img := s.target.Image()
			return img.LinkedTopic(img.Topic("orders").ID).Notes["sent"] != ""
		})
		s.done("back", cancelOrders)
		s.writeLarge(5)

		release := s.stall()
		if p := s.done("back", cancelOrders); p.Warnings != nil {
			t.Errorf("the records of the return count as those of other producers: %q", p.Warnings)
		}
		release()
		s.writeLarge(1)
		s.done("back", forceOrders, "returned 11 records") // the released batch looks like another producer's
		s.wantReturned(12)
	})
}

// The source remembers the sequence numbers of records that it has deleted.
func TestBackAfterTheSourceHasDeletedAnEarlierAttempt(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.cutOver(1, "")
		end := int64(1)
		for round := range 3 {
			l.write(l.target.Client(t), "orders", 0, 2)
			if p := l.done("back", orders); (round > 0) != strings.Contains(fmt.Sprint(p.Warnings), "may get some twice") {
				t.Errorf("round %d: %q", round, p.Warnings)
			}
			if end += int64(2 + 2*round); l.sourceEnd() != end {
				t.Fatalf("round %d: the source ends at %d, want %d", round, l.sourceEnd(), end)
			}
			l.done("back", cancelOrders)
			l.trim("orders", end)
		}
	})
}

// Other nodes lead the partitions and coordinate the groups, and one of them has stopped.
func TestBackFromACluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=3")
		c.AwaitReady()
		l := linkedPair(t, startLinkNode(t), c.Nodes[0])
		nodetest.CreateTopic(t, l.admin, "orders", 3)
		l.cutOver(1, "")
		client := l.target.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		defer client.Close()
		for partition, group := range []string{"a", "b", "c"} { // one in each partition
			l.write(client, "orders", int32(partition), 3+partition)
			l.commitOffset(kadm.NewClient(client), group, "orders", int64(1+partition))
		}
		c.AwaitFullISR("orders")
		c.AwaitFullISR("__consumer_offsets")
		c.Stop(0)
		l.target = c.Nodes[1]
		l.done("back", orders, "3 records of orders-0, which ends at offset 4 here and at 4",
			"4 records of orders-1, which ends at offset 4 here and at 4", "5 records of orders-2, which ends at offset 5 here and at 5")
		l.wantOffsetsThere(map[string]int64{"a": 1, "b": 2, "c": 3})
	})
}

func TestBackToEachVersion(t *testing.T) {
	forEachVersion(t, func(t *testing.T, f *faked) {
		f.write(f.there, "orders", 0, 3)
		f.create(api.NewLink{})
		f.awaitEnd("orders", 0, 3)
		f.done("cutover", `{"topics":["orders"],"fence":"none"}`)
		client := f.target.Client(t)
		f.write(client, "orders", 0, 2)
		f.commitOffset(kadm.NewClient(client), "g", "orders", 4)
		f.done("back", orders, "returned 2 records", "at 5 at the source")
		f.wantOffsetsThere(map[string]int64{"g": 4})
		f.elect()
		f.done("back", cancelOrders)
		f.write(client, "orders", 0, 1)
		f.done("back", orders, "returned 3 records", "at 6 at the source")
	})
}
