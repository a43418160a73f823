//go:build integration

package cluster

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/compat"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

// era is a release, with the level at which it runs a cluster.
type era struct {
	commit   string
	formedBy string // an earlier release that has formed the cluster; "" for none
	raisedTo int16  // the level to which commit then raises it; 0 for none
}

var (
	lastRelease  = era{commit: node.Last}
	firstRelease = era{commit: node.Released}
	// neverRaised are clusters of 0.17.0 below the floor.
	neverRaised = []era{{node.BeforePauses, node.Released, 0}, {node.BeforePauses, node.BeforeDemotion, 0}}
)

func (e era) String() string {
	switch {
	case e.raisedTo > 0:
		return fmt.Sprintf("%s at level %d", e.commit, e.raisedTo)
	case e.formedBy != "":
		return e.commit + " after " + e.formedBy
	}
	return e.commit
}

// eachOlderEra runs a subtest for each level from 7 to 17.
func eachOlderEra(t *testing.T, test func(*testing.T, era)) {
	var eras []era
	for _, commit := range node.Older {
		eras = append(eras, era{commit: commit})
	}
	for level := int16(8); level <= 10; level++ { // no release ends at these
		eras = append(eras, era{node.BeforeReaders, node.BeforeRegistry, level})
	}
	for _, e := range eras {
		t.Run(e.String(), func(t *testing.T) { test(t, e) })
	}
}

// upgradedLevel returns the level at which this build serves a cluster of the era.
func (e era) upgradedLevel() compat.Level {
	if e == lastRelease {
		return node.LastLevel
	}
	return compat.Floor
}

// reachesFloor reports whether the era's release runs beside this build, and so can come back.
func (e era) reachesFloor() bool { return e.commit == node.Last || e.commit == node.BeforePauses }

// sizes returns the numbers of nodes to test. Early releases raise a single node as far as they
// can.
func (e era) sizes() []int {
	if e.raisedTo > 0 {
		return []int{3}
	}
	return []int{1, 3}
}

// start starts a new cluster in the era.
func (e era) start(t *testing.T, c *node.Cluster) {
	t.Helper()
	if e.formedBy != "" {
		startWith(c, node.Release(t, e.formedBy))
		stopAll(t, c)
	}
	startWith(c, node.Release(t, e.commit))
	if e.raisedTo == 0 {
		return
	}
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{
		{Feature: kafkaapi.LevelFeature, MaxVersionLevel: e.raisedTo, UpgradeType: 1},
	}
	resp, err := req.RequestWith(testkit.Context(t, node.Patience), client(t, c.Bootstrap()))
	if err != nil || resp.ErrorCode != 0 {
		t.Fatalf("raise the level: %v, %+v", err, resp)
	}
}

func startWith(c *node.Cluster, binary string) {
	for _, m := range c.Members {
		m.Bin = binary
	}
	c.Start()
}

func stopAll(t *testing.T, c *node.Cluster) {
	t.Helper()
	if err := c.Stop(); err != nil {
		t.Fatal(err)
	}
}

func wantLevel(t *testing.T, m *node.Member, want compat.Level) {
	t.Helper()
	if got := ask[api.ClusterView](t, m, "cluster").Level; got != want {
		t.Errorf("node %d is at level %d, want %d", m.ID, got, want)
	}
}
