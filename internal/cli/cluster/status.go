package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
)

func newStatus(c *connect.ClusterFlags) *cobra.Command {
	var check, rolling bool
	var wait connect.Wait
	var lister problemLister
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the nodes, the controller, and all problems of the cluster",
		Long: `Status shows the nodes and the controller. It asks every node, and prints the
newest view, with the metadata offset of each node. It then lists the cluster's
problems, the worst first, each with its cause and the next step.

With --check, the exit code is 1 unless all of these hold:

  - there is a controller, and the view is not stale
  - every broker is live, not demoted, and responds over HTTP or Kafka
  - every partition has a leader, and all its replicas are in sync
  - no node fails to write, as with a full, read-only or hung disk
  - no node is at its limit of connections; a limit on one client is no failure
  - no replica is known to be damaged, or to differ from the others
  - after a recovery, no other cluster is found with the same ID
  - no node has a wrong bucket or is fenced from it
  - records are published, if region.publish.interval.ms is set
  - the nodes agree on the settings for logins, ACLs, groups, transactions,
    durability and retention, and on the content of apply.file

While a rolling restart changes such a setting, add --ignore-differences.`,
		Example: `  chronik cluster status
  chronik cluster status --json
  chronik cluster status --wait --wait-timeout 10m`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			check = check || wait.On
			if rolling && !check {
				return exit.Usagef("--ignore-differences needs --check or --wait")
			}
			return c.WithNodes(cmd, func(ctx context.Context, found []connect.Node) error {
				v, errs := clusterStatus(ctx, found)
				if v == nil {
					return errors.Join(errs...)
				}
				var differing []string
				if check && !rolling {
					differing = differences(ctx, found, v)
				}
				s := lister.addTo(ctx, v, found, c.Reached)
				err := c.Print(cmd, s, func(io.Writer) error { return printStatus(cmd, s, errs) })
				if err != nil || !check {
					return err
				}
				return s.check(c.Reached, differing...)
			})
		},
	}
	c.AddJSON(cmd)
	cmd.Flags().BoolVar(&check, "check", false, "exit with 1 if the cluster has a problem")
	cmd.Flags().BoolVar(&rolling, "ignore-differences", false, "let --check pass even if settings that must be equal differ between nodes")
	wait.Wrap(cmd, "the cluster passes --check")
	return cmd
}

// getStatus returns the cluster's status. It waits at most for --timeout.
func getStatus(ctx context.Context, c *connect.ClusterFlags) (*api.ClusterView, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	found, err := c.Find(ctx)
	if err != nil {
		return nil, err
	}
	v, errs := clusterStatus(ctx, found)
	if v == nil {
		return nil, errors.Join(errs...)
	}
	return v, nil
}

// quickStatusMax limits the wait for the cluster's status in commands that can do without it.
const quickStatusMax = 3 * time.Second

// quickStatus is like getStatus, with the timeout quickStatusMax.
func quickStatus(cmd *cobra.Command, c *connect.ClusterFlags) (*api.ClusterView, error) {
	ctx, cancel := context.WithTimeout(cmd.Context(), quickStatusMax)
	defer cancel()
	return getStatus(ctx, c)
}

// clusterStatus returns the view with the highest metadata offset, and adds the fields that each
// node reports only for itself; nil if no node responds.
func clusterStatus(ctx context.Context, found []connect.Node) (*api.ClusterView, []error) {
	views, errs := connect.GetEach(ctx, found, "/v1/cluster", func(v *api.ClusterView) kafka.BrokerID { return v.Node })
	best := api.Newest(views)
	if best == nil {
		return nil, errs
	}
	own := map[kafka.BrokerID]*api.ClusterView{}
	releases := map[kafka.BrokerID]*api.ReleaseView{}
	for _, v := range views {
		if v == nil {
			continue
		}
		own[v.Node] = v
		best.Level = max(best.Level, v.Level)
		best.BucketProblems = lists.Set(best.BucketProblems, v.BucketProblems)
		best.ReplicaProblems = lists.Set(best.ReplicaProblems, v.ReplicaProblems)
		for _, b := range v.Brokers { // at level 0, a node knows only the releases of its connected peers
			if b.Release != nil {
				releases[b.ID] = b.Release
			}
		}
	}
	for i := range best.Brokers {
		b := &best.Brokers[i]
		b.Release = releases[b.ID]
		b.Offset, b.Level = nil, nil
		if v := own[b.ID]; v != nil {
			b.Offset, b.Level = new(v.Offset), new(v.Level)
			b.IgnoresRules = slices.ContainsFunc(v.Brokers, func(self api.BrokerView) bool { return self.IgnoresRules })
			if self := v.Broker(b.ID); self != nil {
				b.Symptoms = cmp.Or(self.Symptoms, b.Symptoms)
				b.AwaitsRestore = self.AwaitsRestore
				b.Machine = self.Machine
				b.KeptFiles = self.KeptFiles
			}
		}
	}
	return best, slices.DeleteFunc(errs, func(err error) bool { return err == nil })
}

func printStatus(cmd *cobra.Command, s *status, errs []error) error {
	w, v := cmd.OutOrStdout(), s.ClusterView
	controller := "no controller"
	if v.Controller >= 0 {
		controller = fmt.Sprintf("controller %d in term %d", v.Controller, v.Term)
	}
	if v.Outdated() {
		controller += " (stale view)"
	}
	learners := ""
	if len(v.Learners) > 0 {
		learners = ", learners " + output.IDs(v.Learners)
	}
	if _, err := fmt.Fprintf(w,
		"cluster %s: %d of %d brokers live, %s, voters %s%s, metadata at %d, level %d\n"+
			"%s, %s: %d under-replicated, %d below min.insync.replicas, %d without a leader\n\n",
		v.ClusterID, v.Live(), len(v.Brokers), controller, output.IDs(v.Voters), learners, v.Offset, v.Level,
		human.Count(v.Topics, "topic"), human.Count(v.Partitions, "partition"), v.UnderReplicated, v.UnderMinISR, v.Offline); err != nil {
		return err
	}
	var rows [][]string
	for _, b := range v.Brokers {
		offset := "no answer"
		if b.Offset != nil {
			offset = strconv.FormatInt(*b.Offset, 10)
		}
		rows = append(rows, output.Row(b.ID, stateOf(v, &b), output.Duration(time.Since(b.Since)),
			b.Leads, fmt.Sprintf("%d of %d", b.InSync, b.Replicas), offset, endpointsOf(b), b.Rack, releaseOf(&b), whyOf(v, &b)))
	}
	if err := output.Table(w, []string{"NODE", "STATE", "FOR", "LEADS", "IN SYNC", "METADATA", "KAFKA", "RACK", "RELEASE", "WHY"}, rows); err != nil {
		return err
	}
	if err := s.printProblems(cmd); err != nil {
		return err
	}
	noteUnanswered(cmd, errs)
	return nil
}

// noteUnanswered says why nodes have not responded.
func noteUnanswered(cmd *cobra.Command, errs []error) {
	var local []kafka.BrokerID
	for _, err := range errs {
		if wrong := (*connect.WrongNodeError)(nil); errors.As(err, &wrong) {
			local = append(local, kafka.BrokerID(wrong.Asked.ID))
			continue
		}
		output.Note(cmd, "%v", err)
	}
	if len(local) > 0 {
		output.Note(cmd, "the metadata offsets of nodes %s are unknown: "+
			"their HTTP API serves only their own machines; to change this, set http=0.0.0.0:6092", output.IDs(local))
	}
}

// whyOf returns the causes of a broker's state.
func whyOf(v *api.ClusterView, b *api.BrokerView) string {
	if v.Unconfirmed(b) || b.State == api.StateLive && b.Fault == "" && b.Symptoms != "" {
		return b.Symptoms // Why says that the broker is ready
	}
	if b.Symptoms != "" {
		return b.Why + "; now " + b.Symptoms
	}
	return b.Why
}

// stateOf returns the state of a broker with its roles.
func stateOf(v *api.ClusterView, b *api.BrokerView) string {
	state := b.State
	if v.Unconfirmed(b) {
		state = "unknown"
	} else if b.Fault != "" {
		state = "demoted"
	}
	if b.ID == v.Controller {
		state += ", controller"
	} else if !b.Voter {
		state += ", learner"
	}
	if b.Draining {
		state += ", draining"
	}
	if b.Cordoned {
		state += ", cordoned"
	}
	if b.Emptied {
		state += ", emptied"
	}
	return state
}

func endpointsOf(b api.BrokerView) string {
	var all []string
	for _, e := range b.Endpoints {
		host := cmp.Or(e.Host, "*") // * is the address that the client dialled
		// The metadata shows SASL only in the default name of a listener, such as sasl+tls-2.
		scheme := ""
		if kind, _, _ := strings.Cut(e.Listener, "-"); kind == "sasl" || kind == "sasl+tls" {
			scheme = kind + "://"
		} else if e.TLS {
			scheme = "tls://"
		}
		all = append(all, fmt.Sprintf("%s%s:%d", scheme, host, e.Port))
	}
	return strings.Join(all, ",")
}

// differences asks the nodes in turn for the keys in which they differ, and returns the first
// answer.
func differences(ctx context.Context, found []connect.Node, view *api.ClusterView) (texts []string) {
	var failed error
	for _, n := range answering(view, found) {
		var v api.DifferencesView
		if err := n.Get(ctx, "/v1/differences", &v); err != nil {
			failed = err
			continue
		}
		texts = lists.Map(v.Differences, health.DifferenceText)
		if texts != nil {
			texts = append(texts, "give all nodes the same values and restart those that change, or add --ignore-differences")
		}
		return texts
	}
	if failed != nil {
		return []string{"cannot compare the keys of the nodes: " + failed.Error()}
	}
	return nil
}

const watchPause = 500 * time.Millisecond

func newWatch(c *connect.ClusterFlags) *cobra.Command {
	var after int64
	var types []string
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Stream cluster metadata changes as they are committed",
		Long: `Watch prints one line for each metadata event: its offset, type, subject and
cause. It starts with new events, or after the offset given by --after. If its
node fails, it switches to another node without missing an event, because
offsets are the same on all nodes. If events after --after have been discarded,
it prints SnapshotInstalled and then the difference to the current state.`,
		Example: `  chronik cluster watch
  chronik cluster watch --after 0 --type ISRUpdated,PartitionLeaderChanged
  chronik cluster watch --json | jq -c 'select(.topic == "orders")'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			for _, t := range types {
				if !slices.Contains(api.EventTypes, t) {
					return exit.Usagef("--type %q: unknown event type; want one of %s", t, strings.Join(api.EventTypes, ", "))
				}
			}
			w := &watcher{flags: c, out: cmd.OutOrStdout(), errs: cmd.ErrOrStderr(), types: types}
			if cmd.Flags().Changed("after") {
				w.last = strconv.FormatInt(after, 10)
			}
			ctx, stop := input.UntilInterrupted(cmd.Context())
			defer stop()
			return w.run(ctx)
		},
	}
	c.AddJSON(cmd)
	cmd.Flags().Int64Var(&after, "after", 0, "start after this metadata offset (default: new events)")
	cmd.Flags().StringSliceVar(&types, "type", nil, "only events of these `TYPES`: "+strings.Join(api.EventTypes, ", "))
	return cmd
}

type watcher struct {
	flags *connect.ClusterFlags
	out   io.Writer
	errs  io.Writer
	types []string
	last  string // the ID of the last event, to continue after it
}

// run watches one node after another until ctx ends. It fails if no node responds for --timeout.
func (w *watcher) run(ctx context.Context) error {
	failing := time.Time{}
	for turn := 0; ctx.Err() == nil; turn++ {
		err := w.one(ctx, turn)
		switch status := api.Status(err); {
		case ctx.Err() != nil:
			return nil
		case status == http.StatusBadRequest:
			return exit.Usage(err)
		case status == http.StatusUnauthorized, status == http.StatusForbidden:
			return err
		case errors.Is(err, errOutput):
			return nil
		case err == nil:
			failing = time.Time{}
		case failing.IsZero():
			failing = time.Now()
			_, _ = fmt.Fprintf(w.errs, "chronik: %v; trying other nodes\n", err)
		case time.Since(failing) > w.flags.Timeout:
			return err
		}
		clock.Sleep(ctx, clock.System{}, watchPause)
	}
	return nil
}

// errOutput means that standard output is closed.
var errOutput = errors.New("the output is closed")

// one streams events from one node, chosen by turn. It returns nil if it received anything before
// the connection ended.
func (w *watcher) one(ctx context.Context, turn int) error {
	found, err := w.flags.Find(ctx)
	if err != nil {
		return err
	}
	w.last, err = found[turn%len(found)].Events(ctx, w.last, w.print)
	return err
}

func (w *watcher) print(data []byte) error {
	var v api.EventView
	if err := json.Unmarshal(data, &v); err != nil {
		return fmt.Errorf("invalid event: %w", err)
	}
	if len(w.types) > 0 && !slices.Contains(w.types, v.Type) {
		return nil
	}
	text := string(data)
	if !w.flags.JSON {
		text = eventLine(&v)
	}
	if _, err := fmt.Fprintln(w.out, text); err != nil {
		return errOutput
	}
	return nil
}

// eventLine formats an event as text.
func eventLine(v *api.EventView) string {
	about := v.Topic
	switch {
	case v.Partition != nil:
		p := v.Partition
		leader := "no leader"
		if p.Leader >= 0 {
			leader = fmt.Sprintf("leader %d", p.Leader)
		}
		about = fmt.Sprintf("%s/%d  %s in epoch %d, in sync %s of %s", v.Topic, p.Partition,
			leader, p.LeaderEpoch, cmp.Or(output.IDs(p.ISR), "none"), output.IDs(p.Replicas))
		if len(p.ELR) > 0 {
			about += ", eligible " + output.IDs(p.ELR)
		}
		if b := p.Bucket; b != nil {
			about += fmt.Sprintf(", in the bucket %d to %d", b.Start, b.End)
		}
	case v.Broker != nil:
		about = fmt.Sprintf("broker %d", *v.Broker)
		if v.BrokerEpoch > 0 {
			about += fmt.Sprintf(" in epoch %d", v.BrokerEpoch)
		}
	case v.ResourceType != "":
		about = strings.TrimSpace(v.ResourceType + " " + v.Resource)
	case v.From != nil:
		about = fmt.Sprintf("events after %d were discarded; the difference follows", *v.From)
	}
	if v.Cause != "" {
		about += "  (" + v.Cause + ")"
	}
	return output.Printable(fmt.Sprintf("%-8d %-22s %s", v.Offset, v.Type, about))
}
