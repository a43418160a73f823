package nodes

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// The node loses power in each state of a cutover, while a producer writes until it is fenced.
// Afterwards the topic has each acknowledged record, and the source has no other.
func TestCutoverSurvivesCrashes(t *testing.T) {
	t.Parallel()
	for seed, state := range []metadata.LinkState{metadata.LinkDraining, metadata.LinkSealed, metadata.LinkOpen} {
		nodetest.Sub(t, string(state), func(t *testing.T) {
			rng, l := rand.New(rand.NewPCG(uint64(seed), 1)), linkedTo(t, openSource...)
			disk, cfg := vfstest.NewMem(0), nodetest.Load(t, "/data", "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=1")
			l.target = nodetest.NewNode(t, cfg, disk)
			l.target.Deps.Fatal = func(error) {} // its disk vanishes
			if err := l.target.Start(l.ctx); err != nil {
				t.Fatal(err)
			}
			nodetest.CreateTopic(t, l.admin, "orders", 1)
			l.create("")
			l.awaitEnd("orders", 0, 0)
			l.write(l.there, "orders", 0, 1)
			acked := make(chan int, 1)
			go func() {
				n := 1
				for ; l.there.ProduceSync(l.ctx, &kgo.Record{Topic: "orders", Value: fmt.Append(nil, n)}).FirstErr() == nil; n++ {
					time.Sleep(5 * time.Millisecond)
				}
				acked <- n
			}()
			first, ended := l.target, make(chan struct{})
			go func() {
				defer close(ended)
				for id := first.Image().Topic("orders").ID; l.ctx.Err() == nil; time.Sleep(50 * time.Microsecond) { // less than a round trip
					if now := first.Image().LinkedTopic(id).State; now == state || now == metadata.LinkOpen {
						if now != state {
							t.Errorf("the cutover has passed the state %s unseen", state)
						}
						break
					}
				}
				disk = disk.PowerLoss(rng)
			}()
			testkit.Eventually(t, "the loss of power", func() bool {
				select {
				case <-ended:
					return true
				default:
					l.step("cutover", orders) // may fail with the disk
					return false
				}
			})
			_ = first.Close(l.ctx) // fails without its disk
			l.target = nodetest.StartNode(t, cfg, disk)
			p := l.done("cutover", orders)
			if n := <-acked; len(p.Cutovers) != 1 || int(p.Cutovers[0].Offset) != n || p.Warnings != nil {
				t.Errorf("%d records were acknowledged: %+v", n, p)
			}
			r := l.done("verify", `{"run":"a"}`).Compared[0]
			if r.Difference != "" || r.Records != int64(p.Cutovers[0].Offset) {
				t.Errorf("compared %+v", r)
			}
		})
	}
}
