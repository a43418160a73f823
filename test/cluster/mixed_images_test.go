package cluster

import (
	"testing"

	"chronik/test/node"
)

// Nodes of the last release and of this one fold the same records to equal images while they run in
// one cluster.
func TestMixedReleasesHaveEqualImages(t *testing.T) {
	t.Parallel()
	last := node.Release(t, node.Last)
	c := node.NewCluster(t, 3)
	explain(t, c)
	c.Member(2).Bin = last
	c.Start()
	changeMetadata(t, c)
	imagesEqual(t, c)
}
