package explain

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/spf13/cobra"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/problems"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
)

// withProblems prints the problems of a subject below its explanation, and returns failed, the
// error of that explanation. If the subject is missing or unavailable, a problem is often why.
func withProblems(
	ctx context.Context, cmd *cobra.Command, c *connect.ClusterFlags, found []connect.Node,
	about health.Subject, failed error,
) error {
	status := api.Status(failed)
	helps := failed == nil || status == http.StatusNotFound || status >= http.StatusInternalServerError
	if c.JSON || !helps {
		return failed
	}
	return errors.Join(failed, problems.Print(cmd.OutOrStdout(), problems.Of(ctx, cmd, found, about), ""))
}

// groupSubject returns the topics that a group reads, and those that hold its state.
func groupSubject(g *api.GroupView) health.Subject {
	read := lists.Set(
		lists.Map(g.Offsets, func(o api.GroupOffset) string { return o.Topic }),
		lists.Map(g.WithoutCommit, func(r api.LogRange) string { return r.Topic }))
	state := []string{kafka.OffsetsTopic}
	if g.Queue != nil {
		state = append(state, kafka.ShareGroupStateTopic)
	}
	return health.Subject{Names: append(state, read...)}
}

// nodeFirst returns the nodes, beginning with the one that has the best view of a partition.
func nodeFirst(found []connect.Node, id kafka.BrokerID) []connect.Node {
	i := slices.IndexFunc(found, func(n connect.Node) bool { return n.ID == int32(id) })
	if i < 0 {
		return found
	}
	return slices.Concat(found[i:i+1], found[:i], found[i+1:])
}
