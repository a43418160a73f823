package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/cli/problems"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
)

// Command returns `chronik audit`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "audit [TOPIC]",
		Short: "Check replicas for corruption and divergence; show repairs",
		Long: `For each replica, audit shows when its checksums were last verified, which
records are corrupt, and when it was repaired. For each leader, it shows up to
which offset the followers match it, how they differ, or why they were not
compared. It then lists the problems of 'chronik cluster status', without those
of other topics.

Each node verifies its replicas once every log.scrub.interval.ms. With --now,
all running nodes start immediately, throttled by log.scrub.bytes.per.second,
and the command shows their progress until they finish. A restart clears a
node's history of checks and repairs.

The exit code is 1 if a replica is damaged, differs or cannot be verified, if
records are missing from a topic that is not compacted, if a node keeps records
aside that an election may have lost, or if a node does not respond. A node that
is fenced counts only if it has replicas of the audited topics. With --now, it
is also 1 if a replica was repaired during the run.`,
		Example: `  chronik audit
  chronik audit orders --json
  chronik audit orders --now`,
		Args: cobra.MaximumNArgs(1),
	}
	now := false
	c := connect.AddClusterFlags(cmd)
	c.AddJSON(cmd)
	cmd.Flags().BoolVar(&now, "now", false, "verify and compare the replicas now")
	cmd.ValidArgsFunction = c.CompleteTopics()
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		path, topic := "/v1/audit", ""
		var about health.Subject
		if len(args) > 0 {
			topic, about.Names = args[0], args
			path += "?topic=" + url.QueryEscape(topic)
		}
		var before []*api.AuditView
		if now {
			var err error
			if before, err = auditNow(cmd, c, path, topic); err != nil {
				return err
			}
		}
		return c.WithNodes(cmd, func(ctx context.Context, found []connect.Node) error {
			views, missing := getAudits(ctx, found, path)
			if len(views) == 0 {
				return missing
			}
			err := c.Print(cmd, views, func(w io.Writer) error {
				if err := printAudit(w, views); err != nil {
					return err
				}
				return problems.Print(w, problems.Of(ctx, cmd, found, about), "chronik audit")
			})
			return errors.Join(err, missing, auditProblems(views), notAudited(views, c.Reached), repairedSince(before, views))
		})
	}
	return cmd
}

// getAudits returns the responses of the nodes that respond, and the errors of the other nodes.
func getAudits(ctx context.Context, found []connect.Node, path string) (views []*api.AuditView, missing error) {
	views, errs := connect.GetEach(ctx, found, path, func(v *api.AuditView) kafka.BrokerID { return v.Node })
	return slices.DeleteFunc(views, func(v *api.AuditView) bool { return v == nil }), errors.Join(errs...)
}

func printAudit(w io.Writer, views []*api.AuditView) error {
	var rows [][]string
	for _, v := range views {
		for _, r := range v.Replicas {
			role := "follower"
			if r.Leader {
				role = "leader"
			}
			rows = append(rows, output.Row(r.Topic, r.Partition, v.Node, role, output.Ago(r.Verified), damageOf(&r), repairsOf(&r), comparedOf(&r)))
		}
	}
	slices.SortStableFunc(rows, func(a, b []string) int {
		if a[0] != b[0] {
			return strings.Compare(a[0], b[0])
		}
		x, _ := strconv.Atoi(a[1])
		y, _ := strconv.Atoi(b[1])
		return x - y
	})
	return output.Table(w, []string{"TOPIC", "PARTITION", "NODE", "ROLE", "VERIFIED", "DAMAGED", "REPAIRED", "COMPARED"}, rows)
}

func damageOf(r *api.ReplicaView) string {
	all := lists.Map(r.Damaged, func(d api.DamageView) string { return fmt.Sprintf("%d-%d", d.First, d.End-1) })
	if r.Missing != "" {
		all = append(all, r.Missing)
	}
	switch {
	case r.Failure != "":
		all = append(all, "cannot be verified: "+r.Failure)
	case r.Repairing && r.Alone:
		all = append(all, "no other replica can repair it")
	case r.Repairing:
		all = append(all, "being repaired")
	}
	return cmp.Or(strings.Join(all, ", "), "no")
}

func repairsOf(r *api.ReplicaView) string {
	if r.Repaired == nil {
		return "-"
	}
	return output.Ago(r.Repaired)
}

func comparedOf(r *api.ReplicaView) string {
	var all []string
	for _, o := range r.Compared {
		switch {
		case o.Difference != "":
			all = append(all, fmt.Sprintf("node %d: %s", o.Broker, o.Difference))
		case o.Unchecked != "":
			all = append(all, fmt.Sprintf("node %d: not compared from offset %d on: %s", o.Broker, o.To, o.Unchecked))
		case o.Compacted:
			all = append(all, fmt.Sprintf("node %d: equal up to offset %d, except for superseded records", o.Broker, o.To))
		default:
			all = append(all, fmt.Sprintf("node %d: equal up to offset %d", o.Broker, o.To))
		}
	}
	return strings.Join(all, "; ")
}

// auditProblems returns an error if a replica is damaged, differs or cannot be verified, or if a
// node keeps records aside.
func auditProblems(views []*api.AuditView) error {
	var unverified error
	var errs []error
	for _, v := range views {
		if v.KeptFiles > 0 {
			errs = append(errs, fmt.Errorf("node %d %s", v.Node, api.KeptAdvice))
		}
		b := health.NewBuilder(v.Node, nil)
		for _, r := range v.Replicas {
			if r.Failure != "" && unverified == nil {
				unverified = fmt.Errorf("%s/%d on node %d cannot be verified: %s",
					r.Topic, r.Partition, v.Node, r.Failure)
			}
			for _, kind := range kindsOf(&r) {
				b.Add(health.Finding{Kind: kind, Topic: r.Topic, Partition: r.Partition})
			}
		}
		for _, p := range b.Problems() {
			errs = append(errs, errors.New(p.Summary))
		}
	}
	return errors.Join(unverified, errors.Join(errs...))
}

// kindsOf returns the problems that the audit of a replica shows.
func kindsOf(r *api.ReplicaView) (kinds []*health.Kind) {
	damaged := len(r.Damaged) > 0 || r.Repairing
	switch {
	case r.Failure != "": // what else it shows is unreliable
	case damaged && r.Alone:
		kinds = append(kinds, &health.DamagedAlone)
	case damaged:
		kinds = append(kinds, &health.Damaged)
	}
	if r.Missing != "" {
		kinds = append(kinds, &health.Missing)
	}
	if slices.ContainsFunc(r.Compared, func(o api.ComparedView) bool { return o.Difference != "" }) {
		kinds = append(kinds, &health.Differs)
	}
	return kinds
}

// fencedOf returns the nodes that did not respond, and that the others know to be fenced.
func fencedOf(views []*api.AuditView) (ids []kafka.BrokerID) {
	for _, v := range views {
		ids = append(ids, v.Fenced...)
	}
	return slices.DeleteFunc(lists.Set(ids), func(id kafka.BrokerID) bool { return viewOf(views, id) != nil })
}

// viewOf returns the response of a node; nil if there is none.
func viewOf(views []*api.AuditView, id kafka.BrokerID) *api.AuditView {
	if i := slices.IndexFunc(views, func(v *api.AuditView) bool { return v.Node == id }); i >= 0 {
		return views[i]
	}
	return nil
}

// notAudited returns an error for each node that was not even asked: Kafka's metadata leave a
// fenced node out, and one that was not reached has not told its HTTP address.
func notAudited(views []*api.AuditView, reached map[kafka.BrokerID]bool) error {
	ids := fencedOf(views)
	for id, ok := range reached {
		if !ok {
			ids = append(ids, id)
		}
	}
	return errors.Join(lists.Map(lists.Set(ids), func(id kafka.BrokerID) error {
		return fmt.Errorf("node %d is down or cut off, so its replicas were not audited; start it, or remove it if it is lost", id)
	})...)
}

// repairedSince returns an error if a replica was repaired between two rounds of responses. A
// repair can be over before the audit that has caused it ends.
func repairedSince(before, after []*api.AuditView) error {
	type replica struct {
		node      kafka.BrokerID
		topic     string
		partition int32
	}
	earlier := map[replica]time.Time{}
	for _, v := range before {
		for _, r := range v.Replicas {
			if r.Repaired != nil {
				earlier[replica{v.Node, r.Topic, r.Partition}] = *r.Repaired
			}
		}
	}
	var repaired []string
	for _, v := range after {
		if viewOf(before, v.Node) == nil {
			continue
		}
		for _, r := range v.Replicas {
			if r.Repaired != nil && !r.Repaired.Equal(earlier[replica{v.Node, r.Topic, r.Partition}]) {
				repaired = append(repaired, fmt.Sprintf("%s/%d on node %d", r.Topic, r.Partition, v.Node))
			}
		}
	}
	if len(repaired) == 0 {
		return nil
	}
	return fmt.Errorf("damage was repaired in %s during this audit, first in %s; the node's log has the offsets and the cause",
		human.Count(len(repaired), "replica"), repaired[0])
}

// auditNow makes all running nodes verify and compare their replicas, and returns once they have
// finished. path is the HTTP path of their audits. The result is their audits from before.
func auditNow(cmd *cobra.Command, c *connect.ClusterFlags, path, topic string) ([]*api.AuditView, error) {
	before, err := audits(cmd, c, path)
	if err != nil {
		return nil, err
	}
	request := config.AuditRequest(time.Now(), topic)
	for _, v := range before {
		if err := c.AlterNode(cmd, int32(v.Node), map[string]string{config.AuditKey: request}); err != nil {
			return nil, fmt.Errorf("request the audit of node %d: %w", v.Node, err)
		}
	}
	finished, err := awaitAudit(cmd, c, path, request, before)
	if err != nil {
		return nil, err
	}
	for _, id := range finished {
		if err := c.AlterNode(cmd, int32(id), map[string]string{config.AuditKey: ""}); err != nil {
			return nil, fmt.Errorf("end the audit of node %d: %w", id, err)
		}
	}
	return before, nil
}

// awaitAudit waits until each node that was asked has completed the requested audit or is fenced,
// and returns those that have completed it. It prints the progress to standard error.
func awaitAudit(cmd *cobra.Command, c *connect.ClusterFlags, path, request string, asked []*api.AuditView) ([]kafka.BrokerID, error) {
	last := ""
	for {
		views, _ := audits(cmd, c, path) // after an error, all nodes count as silent
		fenced := fencedOf(views)
		var finished []kafka.BrokerID
		var read, bytes int64
		nodes, silent := len(asked), 0
		for _, a := range asked {
			switch v := viewOf(views, a.Node); {
			case slices.Contains(fenced, a.Node):
				nodes--
			case v == nil:
				silent++
			default:
				read += v.PassRead
				bytes += v.PassBytes
				if v.Request == request {
					finished = append(finished, v.Node)
				}
			}
		}
		if len(finished) == nodes {
			return finished, nil
		}
		text := fmt.Sprintf("%d of %d nodes have verified their replicas; %s of %s read", len(finished), nodes, human.Size(read), human.Size(bytes))
		if silent > 0 {
			text = fmt.Sprintf("waiting for %s that did not respond", human.Count(silent, "node"))
		}
		if text != last {
			last = text
			if _, err := fmt.Fprintln(cmd.ErrOrStderr(), text); err != nil {
				return nil, err
			}
		}
		if !clock.Sleep(cmd.Context(), clock.System{}, time.Second) {
			return nil, cmd.Context().Err()
		}
	}
}

// audits returns the responses of the nodes that respond, or an error if there is none.
func audits(cmd *cobra.Command, c *connect.ClusterFlags, path string) (views []*api.AuditView, err error) {
	err = c.WithNodes(cmd, func(ctx context.Context, found []connect.Node) error {
		var missing error
		if views, missing = getAudits(ctx, found, path); len(views) == 0 {
			return missing
		}
		return nil
	})
	return views, err
}
