package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/clock"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

const watchPause = 500 * time.Millisecond

func newWatch(c *connect.ClusterFlags) *cobra.Command {
	var after int64
	var types []string
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Print changes of the cluster's metadata as they are committed",
		Long: `Watch prints one line for each metadata event: its offset, type, subject and
cause. It starts with new events, or after the offset --after. If its node
fails, it continues at another node without missing an event, because offsets
are the same on all nodes. If events after --after have been discarded, it
prints SnapshotInstalled and then the difference to the current state.`,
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
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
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

// one watches one node. It returns nil if it received anything before the connection ended.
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
