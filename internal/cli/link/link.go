package link

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/node/http/api"
)

// Command returns `chronik link`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "link",
		Short: "Migrate from another Kafka cluster, with the same offsets",
		Long: `A link copies topics from another Kafka cluster, the source, with their offsets,
timestamps and transactions. Clients can read linked topics, but not write them.
The flags for connections are those of this cluster.`,
		Example: `  chronik link check kafka:9092
  chronik link create kafka:9092
  chronik link cutover --all`,
	}
	c := connect.AddClusterFlags(cmd)
	cmd.AddCommand(newCheck(c), newCreate(c), newList(c), newStatus(c), newUpdate(c), newResume(c), newDelete(c))
	cmd.AddCommand(newVerify(c), newCutover(c), newBack(c))
	return cmd
}

func linkPath(name string) string { return "/v1/links/" + api.PathSegment(name) }

// request is a change of a link.
type request struct {
	method, path string
	body         any
	dryRun       bool
	secret       bool // the body has a login
}

// send sends a change to the first node that accepts a connection.
func send(cmd *cobra.Command, c *connect.ClusterFlags, r request) (result api.ResultView, err error) {
	if r.dryRun {
		r.path += "?dry_run=true"
	}
	err = c.WithNodes(cmd, func(ctx context.Context, nodes []connect.Node) error {
		err := errors.New("the login would be sent unencrypted: configure the nodes with http=https://HOST:PORT, " +
			"run the command on a node's host with --http 127.0.0.1:PORT, or use --node-config")
		for _, n := range nodes {
			if r.secret && !n.Private() {
				continue
			}
			n.Patience = c.Timeout
			if result, err = n.Change(ctx, r.method, r.path, r.body); !errors.Is(err, syscall.ECONNREFUSED) {
				break
			}
		}
		return err
	})
	return result, err
}

// sendAsking is send for a request that may delete records. If a person is there to be asked, a dry
// run comes first, and purpose returns what it would delete, or "".
func sendAsking(
	cmd *cobra.Command, c *connect.ClusterFlags, r request, question input.Question, purpose func(plan *api.LinkResult) string,
) (api.ResultView, error) {
	if trial := r; !r.dryRun && question.Due() {
		trial.dryRun = true
		plan, err := send(cmd, c, trial)
		if err != nil {
			return plan, err
		}
		if what := purpose(plan.Link); what != "" {
			noteFindings(cmd, plan.Link)
			if err := question.Ask(what); err != nil {
				return plan, err
			}
		}
	}
	return send(cmd, c, r)
}

// theLink returns the link that the arguments name, or else the only one.
func theLink(cmd *cobra.Command, c *connect.ClusterFlags, args []string) (api.LinkView, error) {
	var all api.LinksView
	if err := c.Get(cmd.Context(), "/v1/links", &all); err != nil {
		return api.LinkView{}, err
	}
	for _, l := range all.Links {
		if len(args) == 0 && len(all.Links) == 1 || len(args) > 0 && l.Name == args[0] {
			return l, nil
		}
	}
	switch {
	case len(args) > 0:
		return api.LinkView{}, fmt.Errorf("there is no link %q; `chronik link list` shows all links", args[0])
	case len(all.Links) == 0:
		return api.LinkView{}, errors.New("this cluster has no link; create one with `chronik link create HOST:PORT`")
	}
	return api.LinkView{}, exit.Usagef("this cluster has %d links; name one of those that `chronik link list` shows", len(all.Links))
}
