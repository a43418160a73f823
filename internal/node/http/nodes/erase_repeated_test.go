package nodes

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// A follower cannot rewrite its segment. The leader has, so later searches find nothing.
func TestRepeatedErasureWaitsForTheFirst(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, client := newUnseenCluster(t)
		createWith(t, client, "orders", 3)
		createWith(t, client, "other", 3)
		produceEach(t, client, "signups", "t={}")
		produceEach(t, client, "orders", "a="+unseenValue)
		n, stuck := c.Nodes[0], followerOfOrders(c)
		faults := vfstest.NewFault(c.Disks[stuck], n.Deps.Clock)
		c.Stop(stuck)
		c.Prepare = func(n *nodetest.Node) { n.Deps.FS = faults }
		c.Start(stuck)
		c.AwaitFullISR("orders")
		c.AwaitFullISR("signups")
		orders := n.Image().Topic("orders").TopicPartition(0).String()
		rewritten := fmt.Sprintf("%s/%020d.log.cleaned", orders, 0)
		heal := faults.Add(vfstest.Rule{Op: vfstest.OpCreate, Path: rewritten, Err: fs.ErrPermission})
		postErasure(t, n, "", unseenField)
		time.Sleep(time.Minute)

		repeated := postErasure(t, n, "", unseenField)
		named := postErasure(t, n, "", `{"records": ["orders/0@0", "signups/0@1"]}`)
		postErasure(t, n, "", `{"keys": ["nobody"], "topics": ["other"]}`)
		if repeated.Records != 0 || named.Records != 1 {
			t.Fatalf("the searches have found %d and %d records", repeated.Records, named.Records)
		}
		time.Sleep(10 * time.Minute)
		for _, id := range []metadata.ErasureID{2, 3} {
			if e := n.Image().Erasure(id); !strings.Contains(e.Places[0].Waiting, "chronik erasures 1") {
				t.Errorf("the address is in %q, but the receipt is %+v", filesWithMail(t, c), e)
			}
		}
		if e := n.Image().Erasure(4); !e.Complete() {
			t.Errorf("the erasure in another topic waits: %+v", e)
		}
		heal()
		time.Sleep(time.Minute)
		if pending, files := n.Image().PendingErasureCount(), filesWithMail(t, c); pending > 0 || len(files) > 0 {
			t.Errorf("%d receipts are pending, and the address is in %q", pending, files)
		}
	})
}
