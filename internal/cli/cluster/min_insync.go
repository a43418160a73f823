package cluster

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/compat"
	"chronik/internal/cli/connect"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
)

// minInsyncWarning returns a warning if compat.SharedMinInsync may make writes less durable, or "".
func minInsyncWarning(cmd *cobra.Command, c *connect.ClusterFlags) string {
	var nodes []admin.Config
	err := c.Administer(cmd, func(ctx context.Context, a admin.Client) (err error) {
		nodes, err = a.NodeConfigs(ctx, math.MaxInt)
		return err
	})
	if err != nil {
		return fmt.Sprintf("cannot check whether level %d lowers min.insync.replicas: %v", compat.SharedMinInsync.Level, err)
	}
	return loweredMinInsync(nodes)
}

// loweredMinInsync compares the value that applies now with the highest that a node has set.
func loweredMinInsync(nodes []admin.Config) string {
	const key = metadata.MinInsyncReplicasKey
	number := func(text string) int {
		n, _ := strconv.Atoi(strings.TrimSpace(text)) // the node has validated it
		return n
	}
	var now, next int
	for _, node := range nodes {
		own := node.Value(key)
		now = max(now, number(own))
		if synonyms := node.Synonyms(key)[key]; len(synonyms) > 0 {
			own = synonyms[0].Value
		}
		next = max(next, number(own))
	}
	if next >= now {
		return ""
	}
	return fmt.Sprintf("level %d lowers %s from %d to %d, the value in the nodes' settings, so acks=all is less durable; "+
		"to keep %[3]d, remove that setting", compat.SharedMinInsync.Level, key, now, next)
}
