package sim

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/compat"
	"chronik/internal/node/kafka/kafkaapi"
)

// oldLevel is the highest level of the release from which runs upgrade: the first level at which
// replicas move.
const oldLevel = 2

// operate adds nodes and upgrades the cluster during the faults, as the plan says. The caller calls
// wait after the faults have ended.
func (c *cluster) operate() (wait func()) {
	var operators sync.WaitGroup
	rng := rand.New(rand.NewPCG(c.plan.seed, 0x6f7073))
	for _, n := range c.nodes[len(c.nodes)-c.plan.joiners:] {
		at := between(rng, 0, c.plan.duration/2)
		operators.Go(func() {
			time.Sleep(at)
			c.trace.note("operator: n%d joins", n.id)
			n.absent.Store(false)
			n.start()
		})
	}
	if c.plan.upgrades {
		operators.Go(func() { c.upgrade(rng) })
	}
	return operators.Wait
}

// upgrade restarts one node after the other with this release. It tries to raise the level after
// each restart, which must not succeed too early: a node that then joins or returns with the older
// release is refused until its turn.
func (c *cluster) upgrade(rng *rand.Rand) {
	client := c.client()
	defer client.Close()
	if image := c.nodes[0].image(); image != nil && image.Level() != oldLevel {
		c.fail("the cluster of an older release has level %d", image.Level())
	}
	for _, i := range rng.Perm(len(c.nodes)) {
		time.Sleep(between(rng, 0, c.plan.duration/time.Duration(len(c.nodes))))
		n := c.nodes[i]
		c.trace.note("operator: n%d is upgraded", n.id)
		if n.old.Store(false); n.running() != nil {
			n.stop(10 * time.Second)
			n.start()
		}
		_ = c.raiseLevel(client) // imageWatch checks the result
	}
	if !within(c.plan.duration+convergeLimit, 300*time.Millisecond, func() bool { return c.raiseLevel(client) == nil }) {
		c.fail("the level does not rise although all nodes are upgraded")
	}
}

func (c *cluster) raiseLevel(client *kgo.Client) error {
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{{Feature: kafkaapi.LevelFeature, MaxVersionLevel: int16(compat.Newest), UpgradeType: 1}}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	resp, err := req.RequestWith(ctx, client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	c.trace.note("operator: raise the level: %v", err)
	return err
}
