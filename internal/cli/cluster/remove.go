package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
)

// removal removes a node from the cluster, after its replicas have moved to other nodes.
type removal struct {
	c                  *connect.ClusterFlags
	node               int32
	to                 int32 // the node that takes the replicas and the vote; -1 for any node
	lost, wait, dryRun bool
}

func newRemove(c *connect.ClusterFlags) *cobra.Command {
	r := removal{c: c, to: -1}
	cmd := &cobra.Command{
		Use:   "remove NODE",
		Short: "Decommission a node without losing data",
		Long: `Remove takes a stopped node without replicas out of the cluster. With --wait it
first moves the node's replicas to other nodes, then waits until the node is
stopped. You can interrupt the command at any time, and run it again to
continue.

With --lost, the node is removed while it still has replicas. Other nodes
replace them afterwards.

The command refuses to remove a node that has the only copy of a partition, or a
running node that keeps records aside. A removed node joins the cluster again if
it is started.`,
		Example: `  chronik cluster remove 4 --wait --dry-run
  chronik cluster remove 4 --wait
  chronik cluster remove 4 --lost`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if r.node, err = nodeID(args[0]); err != nil {
				return err
			}
			if r.lost && r.wait {
				return exit.Usagef("--lost removes the node at once; use it without --wait")
			}
			return r.run(cmd)
		},
	}
	cmd.Flags().BoolVar(&r.lost, "lost", false, "the node has failed permanently: remove it even if it has replicas")
	cmd.Flags().BoolVar(&r.wait, "wait", false, "drain the node, wait until it is stopped, and remove it")
	connect.LimitWait(cmd, &r.wait)
	cmd.Flags().BoolVar(&r.dryRun, "dry-run", false, "print what would happen and change nothing")
	return cmd
}

func newReplace(c *connect.ClusterFlags) *cobra.Command {
	r := removal{c: c, wait: true}
	cmd := &cobra.Command{
		Use:   "replace NODE --with NODE2",
		Short: "Replace a node with another one",
		Long: `Replace moves a node's replicas and its place in the metadata quorum to another
node, and then removes the old node from the cluster. The replaced node may be
running or have failed. If it is running, the command waits until you stop it.
You can interrupt the command at any time, and run it again to continue.

Start the new node first, with cluster.join and its own node.id. If the new node
already has a replica of a partition, that partition moves to another node.`,
		Example: `  chronik cluster replace 3 --with 4 --dry-run
  chronik cluster replace 3 --with 4`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if r.node, err = nodeID(args[0]); err != nil {
				return err
			}
			if r.to < 0 || r.to == r.node {
				return exit.Usagef("want the ID of another node with --with")
			}
			return r.run(cmd)
		},
	}
	cmd.Flags().Int32Var(&r.to, "with", -1, "ID of the node that takes over")
	cmd.Flags().BoolVar(&r.dryRun, "dry-run", false, "print the planned moves and change nothing")
	return cmd
}

// run drains the node, waits until it is stopped, and removes it. If the node has received replicas
// meanwhile, run drains it again.
func (r *removal) run(cmd *cobra.Command) error {
	for first := true; ; first = false {
		now, err := r.look(cmd)
		// An error after the first round means that a node has failed meanwhile, so retry.
		if err != nil && !first {
			err = patiently(cmd, r.c, func() (err error) { now, err = r.look(cmd); return err })
		}
		if err != nil {
			return err
		}
		if reasons := r.refusals(now); len(reasons) > 0 {
			return fmt.Errorf("node %d cannot be removed: %s", r.node, strings.Join(reasons, "; "))
		}
		if first { // fail now, not after the drain and the stop
			if err := r.c.CheckAlter(cmd); err != nil {
				return err
			}
		}
		node := now.Broker(kafka.BrokerID(r.node))
		// Drain a running node even if it is empty: another node must replace it as a voter, and it
		// must get no replicas until it is stopped.
		if idle := node.State == api.StateLive; (node.Replicas > 0 || idle) && !r.lost {
			if err := r.drain(cmd); err != nil || r.dryRun {
				return err
			}
		} else if r.dryRun {
			return r.preview(cmd, node)
		} else if node.State != api.StateLive {
			break
		}
		if err := r.stopped(cmd); err != nil {
			return err
		}
	}
	if err := patiently(cmd, r.c, func() error { return r.unregister(cmd) }); err != nil {
		return err
	}
	output.Report(cmd, "node", r.node)
	return output.Printf(cmd, "removed node %d\n", r.node)
}

// preview prints the consequences of removing an empty or lost node.
func (r *removal) preview(cmd *cobra.Command, node *api.BrokerView) error {
	but := ""
	if node.Replicas > 0 {
		plan, err := getPlan(cmd.Context(), r.c, fmt.Sprintf("?drain=%d&lost=%[1]d", r.node))
		if err == nil {
			err = printPlan(cmd, r.c, plan)
		}
		if err != nil {
			return err
		}
		if names := blocked(plan.Unmet, staysOn(r.node)); len(names) > 0 {
			but = fmt.Sprintf(", but %s would lack a replica until another node can take it: %s", human.Count(len(names), "partition"), human.List(names, 5))
		}
	}
	output.Report(cmd, "node", r.node)
	return output.Printf(cmd, "node %d can be removed%s; nothing was changed\n", r.node, but)
}

// unregister removes the node, and also succeeds if an earlier attempt has removed it. The result
// of that attempt can be lost, because the node that has just stopped may have been the controller.
func (r *removal) unregister(cmd *cobra.Command) error {
	err := unregister(cmd, r.c, r.node)
	if errors.Is(err, kerr.BrokerIDNotRegistered) {
		return nil
	}
	return err
}

// observed is the state of the cluster that decides the next step in the removal of a node.
type observed struct {
	*api.ClusterView
	onlyCopy []string // partitions whose only in-sync replica is on the node, as far as the user may see them
}

func (r *removal) look(cmd *cobra.Command) (*observed, error) {
	v, err := getStatus(cmd.Context(), r.c)
	if err != nil {
		return nil, err
	}
	if v.Outdated() {
		return &observed{ClusterView: v}, nil
	}
	alone, err := partitionsWith(cmd, r.c, func(p kadm.PartitionDetail) bool { return slices.Equal(p.ISR, []int32{r.node}) })
	return &observed{v, alone}, err
}

// partitionsWith returns the names of the matching partitions. It needs no HTTP.
func partitionsWith(cmd *cobra.Command, c *connect.ClusterFlags, match func(kadm.PartitionDetail) bool) (names []string, err error) {
	err = c.WithAdmin(cmd, func(ctx context.Context, adm *kadm.Client) error {
		topics, err := adm.ListTopicsWithInternal(ctx)
		if err != nil {
			return err
		}
		for _, t := range topics.Sorted() {
			for _, p := range t.Partitions.Sorted() {
				if match(p) {
					names = append(names, fmt.Sprintf("%s/%d", t.Topic, p.Partition))
				}
			}
		}
		return nil
	})
	return names, err
}

// refusals returns why the node cannot be removed, or why its removal cannot begin.
func (r *removal) refusals(now *observed) (reasons []string) {
	if now.Outdated() {
		return []string{health.StaleText(now.ClusterView)}
	}
	node := now.Broker(kafka.BrokerID(r.node))
	if node == nil {
		return []string{"it is not in the cluster"}
	}
	live := node.State == api.StateLive
	if live && !r.wait {
		reasons = append(reasons, "it is running: stop it, or use --wait to move its replicas first")
	}
	if alone := max(node.OnlyCopies, len(now.onlyCopy)); alone > 0 && !live {
		names := human.List(now.onlyCopy, 5)
		if len(now.onlyCopy) == 0 {
			names = human.Count(alone, "partition")
		}
		reasons = append(reasons, fmt.Sprintf("it has the only copy of %s: start it, "+
			"elect an out-of-sync replica if there is one (chronik cluster elect --unclean), or delete these topics", names))
	}
	if node.KeptFiles > 0 {
		reasons = append(reasons, "it "+api.KeptAdvice)
	}
	if node.Replicas > 0 && !live && !r.wait && !r.lost {
		reasons = append(reasons, fmt.Sprintf("it has %d replicas: use --wait to move them first, or --lost if the node has failed permanently", node.Replicas))
	}
	if r.to >= 0 {
		switch to := now.Broker(kafka.BrokerID(r.to)); {
		case to == nil || to.State != api.StateLive:
			reasons = append(reasons, fmt.Sprintf("node %d is not running: start it with cluster.join", r.to))
		case to.Draining:
			reasons = append(reasons, fmt.Sprintf("node %d is being drained: end that with 'chronik cluster undrain %d'", r.to, r.to))
		case to.Cordoned:
			reasons = append(reasons, fmt.Sprintf("node %d cannot take its replicas%s", r.to, metadata.CordonAdvice(to.ID)))
		}
	}
	return reasons
}

// drain moves the replicas of the node away and returns when it has none.
func (r *removal) drain(cmd *cobra.Command) error {
	query := fmt.Sprintf("?drain=%d", r.node)
	if r.to >= 0 {
		query += fmt.Sprintf("&to=%d", r.to)
	}
	plan, err := getPlan(cmd.Context(), r.c, query)
	if err != nil {
		return err
	}
	if r.dryRun {
		err := cmp.Or(printDrain(cmd, r.c, plan, r.node), r.c.CheckNode(cmd, r.node, drainKeys("true", fmt.Sprint(r.to))))
		if err == nil && isEmpty(plan, r.node) {
			err = output.Printf(cmd, "node %d can be removed; nothing was changed\n", r.node)
		}
		return err
	}
	if err := plan.CheckDrain(kafka.BrokerID(r.node)); err != nil {
		return err
	}
	if err := setDrain(cmd, r.c, r.node, "true", fmt.Sprint(r.to)); err != nil {
		return err
	}
	if err := watchMoves(cmd, r.c, drained(r.node)); err != nil {
		return err
	}
	return output.Printf(cmd, "node %d is empty\n", r.node)
}

// isEmpty reports whether the node has no replicas now.
func isEmpty(v *api.BalanceView, id int32) bool {
	leaves := func(m api.MovingView) bool { return slices.Contains(m.From, kafka.BrokerID(id)) }
	has := func(b api.LoadView) bool { return b.ID == kafka.BrokerID(id) && b.ReplicasBefore > 0 }
	return !slices.ContainsFunc(v.Moving, leaves) && !slices.ContainsFunc(v.Brokers, has)
}

// stopped returns once the node is stopped. It asks the operator to stop the node only while the
// cluster can do without the node.
func (r *removal) stopped(cmd *cobra.Command) error {
	said := ""
	for {
		var node *api.BrokerView
		var may api.MayStopView
		err := patiently(cmd, r.c, func() error {
			ctx, cancel := context.WithTimeout(cmd.Context(), r.c.Timeout)
			defer cancel()
			v, err := getStatus(ctx, r.c)
			if err != nil {
				return err
			}
			if node = v.Broker(kafka.BrokerID(r.node)); node == nil || node.State != api.StateLive {
				return nil
			}
			return r.c.Get(ctx, fmt.Sprintf("/v1/may-stop/%d", r.node), &may)
		})
		if err != nil || node == nil || node.State != api.StateLive {
			return err
		}
		if node.KeptFiles > 0 { // since the drain began
			may = api.MayStopView{Reasons: []string{"it " + api.KeptAdvice}}
		}
		text := fmt.Sprintf("stop node %d now", r.node)
		if !may.MayStop {
			text = fmt.Sprintf("node %d must not be stopped yet: %s", r.node, strings.Join(may.Reasons, "; "))
		}
		if text != said {
			said = text
			if _, err := fmt.Fprintln(output.Progress(cmd), output.Printable(text)); err != nil {
				return err
			}
		}
		if err := clock.Pause(cmd.Context(), time.Second); err != nil {
			return err
		}
	}
}

func newMayShrink(c *connect.ClusterFlags) *cobra.Command {
	var from uint
	cmd := &cobra.Command{
		Use:   "may-shrink SIZE",
		Short: "Check whether the cluster can shrink to a number of nodes",
		Long: `May-shrink checks whether a cluster can shrink to SIZE nodes. It is for clusters
whose nodes are numbered from 0, like the pods of a StatefulSet. It succeeds if
the nodes with IDs of SIZE and above have no replicas and will not be assigned
any, and the others form a majority of the metadata quorum. Otherwise it prints
the reasons and exits with 1.`,
		Example: "  chronik cluster may-shrink 3",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			size, err := strconv.ParseUint(args[0], 10, 31)
			if err != nil || size == 0 {
				return exit.Usagef("%q is not a number of nodes: want at least 1", args[0])
			}
			if err := checkRollout(cmd, c); err != nil {
				return err
			}
			if cmd.Flags().Changed("from") && from <= uint(size) {
				reportMayShrink(cmd, nil)
				return output.Println(cmd, "the cluster does not shrink")
			}
			v, err := getStatus(cmd.Context(), c)
			if err != nil {
				return err
			}
			reasons := mayNotShrink(v, kafka.BrokerID(size))
			reportMayShrink(cmd, reasons)
			if len(reasons) > 0 {
				return fmt.Errorf("the cluster must not shrink to %s: %s", human.Count(int(size), "node"), strings.Join(reasons, "; "))
			}
			return output.Printf(cmd, "the cluster may shrink to %s\n", human.Count(int(size), "node"))
		},
	}
	cmd.Flags().UintVar(&from, "from", 0, "the current number of nodes; if it is at most SIZE, succeed without asking the cluster")
	return cmd
}

func reportMayShrink(cmd *cobra.Command, against []string) {
	output.Report(cmd, "may_shrink", len(against) == 0)
	output.Report(cmd, "reasons", api.OrEmpty(against))
}

// mayNotShrink returns the reasons against stopping all nodes whose ID is at least first.
func mayNotShrink(v *api.ClusterView, first kafka.BrokerID) (reasons []string) {
	if v.Outdated() {
		return []string{health.StaleText(v)}
	}
	votes := 0
	for _, b := range v.Brokers {
		live := b.State == api.StateLive
		switch remove := fmt.Sprintf("run 'chronik cluster remove %d --wait' first", b.ID); {
		case b.ID < first:
			if b.Voter && live {
				votes++
			}
		case b.Replicas > 0:
			reasons = append(reasons, fmt.Sprintf("node %d has %s: %s", b.ID, human.Count(b.Replicas, "replica"), remove))
		case b.KeptFiles > 0:
			reasons = append(reasons, fmt.Sprintf("node %d %s", b.ID, api.KeptAdvice))
		case live && !b.Draining:
			reasons = append(reasons, fmt.Sprintf("node %d can get replicas at any time: %s", b.ID, remove))
		}
	}
	if votes <= len(v.Voters)/2 {
		reasons = append(reasons, fmt.Sprintf("%d of %d voters would be left, which is no majority: remove one node at a time", votes, len(v.Voters)))
	}
	return reasons
}
