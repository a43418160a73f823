package nodes

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

func TestLinkTakesOverEmptyTopics(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t))
		c.AwaitReady()
		l := linkedPair(t, startLinkNode(t), c.Nodes[1])
		here := kadm.NewClient(l.target.Client(t))
		keys := map[string]*string{"retention.ms": new("5000"), "min.insync.replicas": new("1")}
		if _, err := here.CreateTopics(l.ctx, 5, 2, keys, "orders", "emptied"); err != nil {
			t.Fatal(err)
		}
		nodetest.CreateTopic(t, l.admin, "orders", 2)
		nodetest.CreateTopic(t, l.admin, "emptied", 1)
		l.write(l.there, "orders", 1, 3)
		l.write(l.target.Client(t), "emptied", 0, 1)
		ends, _ := here.ListEndOffsets(l.ctx, "emptied")
		if resp, err := here.DeleteRecords(l.ctx, ends.Offsets()); err != nil || resp.Error() != nil {
			t.Fatal(err, resp.Error())
		}

		before := l.target.Image().Topic("orders")
		wantFindings(t, l.check("").Findings, "error: topics|whose records the source may lack|(emptied)", "note: topics|takes them over|orders")
		if now := l.target.Image().Topic("orders"); now.ID != before.ID || now.Epochs() != before.Epochs() {
			t.Error("the check has changed the topic")
		}
		l.create(`,"exclude":["emptied"]`)
		l.awaitEnd("orders", 1, 3)
		topic := l.target.Image().Topic("orders")
		if topic.Partitions.Len() != 2 || topic.Partitions.At(0).ReplicationFactor() != 2 ||
			topic.Config["retention.ms"] == "5000" || topic.Config["min.insync.replicas"] != "1" {
			t.Errorf("%d partitions, %+v, %v", topic.Partitions.Len(), topic.Partitions.At(0), topic.Config)
		}
	})
}

// takeover is a link that is about to find the topic orders, which is empty here.
type takeover struct {
	*linked
	disk *vfstest.Mem
	cfg  *config.Config
	old  kafka.TopicID
}

// listingConn calls before ahead of each ListOffsets.
type listingConn struct {
	net.Conn
	before func()
}

func (c listingConn) Write(p []byte) (int, error) {
	if len(p) > 6 && p[4] == 0 && kmsg.Key(p[5]) == kmsg.ListOffsets {
		c.before()
	}
	return c.Conn.Write(p)
}

// newTakeover calls planned once: the link has then found the topic empty, and not claimed it yet.
// write sends a record to that topic.
func newTakeover(t *testing.T, planned func(write func() error)) *takeover {
	k := &takeover{linked: linkedPair(t, startLinkNode(t), nil), disk: vfstest.NewMem(0), cfg: linkConfig(t)}
	var write func() error
	before := sync.OnceFunc(func() { planned(write) })
	k.target = nodetest.NewNode(t, k.cfg, k.disk)
	k.target.Deps.Fatal = func(error) {} // its disk may vanish
	k.target.Deps.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := nodetest.Dial(t)(ctx, network, address)
		return listingConn{conn, before}, err
	}
	if err := k.target.Start(k.ctx); err != nil {
		t.Fatal(err)
	}
	client := k.target.Client(t)
	nodetest.CreateTopic(t, kadm.NewClient(client), "orders", 2)
	k.old = k.target.Image().Topic("orders").ID
	write = func() error {
		resp, err := client.SeedBrokers()[0].Request(k.ctx, nodetest.ProduceOnce("orders", k.old, "first"))
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode)
	}
	k.create("")
	return k
}

// wantKept expects that the topic has its record, takes the next one, and is named in the status.
func (k *takeover) wantKept() {
	k.t.Helper()
	k.awaitSaid("topic orders", "whose records the source may lack")
	testkit.Eventually(k.t, "the end of the claim", func() bool { return !k.target.Image().Link("old").Claims(k.old) })
	var offset int64
	var err error
	testkit.Eventually(k.t, "a write", func() bool {
		offset, err = produceAs(k.t, k.target, "orders", 1)
		return !errors.Is(err, kerr.PolicyViolation)
	})
	if err != nil || offset != 1 || k.target.Image().Topic("orders").ID != k.old {
		k.t.Errorf("the second record has the offset %d: %v", offset, err)
	}
}

// The first record arrives at some time around the claim. It is refused, or stays with its topic.
func TestTakeoverRacesWithAProducer(t *testing.T) {
	t.Parallel()
	const first, last = -1, time.Second
	for _, delay := range []time.Duration{first, 0, 100 * time.Microsecond, 300 * time.Microsecond, time.Millisecond, last} {
		nodetest.Sub(t, delay.String(), func(t *testing.T) {
			written := make(chan error, 1)
			k := newTakeover(t, func(write func() error) {
				if delay == first {
					written <- write()
				} else {
					time.AfterFunc(delay, func() { written <- write() })
				}
			})
			nodetest.CreateTopic(t, k.admin, "orders", 1)
			k.write(k.there, "orders", 0, 3)
			switch err := <-written; {
			case delay == first && err != nil, delay == last && err == nil:
				t.Errorf("the write: %v", err)
			case err == nil:
				k.wantKept()
			default:
				k.awaitEnd("orders", 0, 3)
				k.awaitEqual(k.target, "orders", 0)
			}
		})
	}
}

// The node loses power while it has claimed the topic.
func TestTakeoverSurvivesACrash(t *testing.T) {
	t.Parallel()
	for name, used := range map[string]bool{"empty": false, "used": true} {
		nodetest.Sub(t, name, func(t *testing.T) {
			k := newTakeover(t, func(write func() error) {
				if used {
					if err := write(); err != nil {
						t.Error(err)
					}
				}
			})
			lost := make(chan *vfstest.Mem)
			go func() {
				for img := k.target.Image(); !img.Link("old").Claims(k.old) && k.ctx.Err() == nil; img = k.target.Image() {
					_ = k.target.Controller.WaitApplied(k.ctx, img.Offset()+1) // fails only with ctx
				}
				lost <- k.disk.PowerLoss(rand.New(rand.NewPCG(1, 1)))
			}()
			nodetest.CreateTopic(t, k.admin, "orders", 1)
			k.write(k.there, "orders", 0, 3)
			disk := <-lost
			_ = k.target.Close(k.ctx) // fails without its disk
			if k.target = nodetest.StartNode(t, k.cfg, disk); used {
				k.wantKept()
			} else {
				k.awaitEnd("orders", 0, 3)
				k.awaitEqual(k.target, "orders", 0)
			}
		})
	}
}
