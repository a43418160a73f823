package bench

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
)

const failoverHelp = `Failover interrupts leaders, followers and controllers in turn, while producers
with acks=all write to all partitions of a topic with three replicas. It kills
nodes with SIGKILL; --pause freezes them instead. Between interruptions, it
waits until all replicas are in sync. At the end, it verifies that each
acknowledged record is stored at its offset.

The outage is the time from an interruption until a record that was sent after
it is acknowledged, in the slowest partition.

By default, failover starts three nodes in a temporary directory. With --kill
and --restart, it runs your commands to interrupt the nodes of another cluster.

The driver "raw" requests the leaders from all nodes every 20 ms and measures
only the cluster. The driver "client" is franz-go, configured to look for new
leaders every 100 ms (its default is 5 s).`

func newFailoverCommand() *cobra.Command {
	o := FailoverOptions{}
	var asJSON bool
	var worst time.Duration
	cmd := &cobra.Command{
		Use:   "failover",
		Short: "Measure the outage after a node fails, and check for lost records",
		Long:  failoverHelp,
		Example: `  chronik bench failover
  chronik bench failover --count 9 --pause 8s
  chronik bench failover --commits --at-most 2s
  chronik bench failover -b a:9092,b:9092,c:9092 \
    --kill 'ssh node$NODE pkill -9 chronik' \
    --restart 'ssh node$NODE systemctl start chronik'`,
		Args: cobra.NoArgs,
	}
	c := connect.AddFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		self, err := os.Executable()
		if err != nil {
			return err
		}
		o.Binary, o.Bootstrap = self, c.Bootstrap
		if o.Driver != DriverRaw && o.Driver != DriverClient {
			return exit.Usagef("--driver %q: want raw or client", o.Driver)
		}
		if o.Kill == "" {
			err = refuse(cmd, "without --kill: bench failover starts its own nodes", "bootstrap")
		} else {
			err = refuse(cmd, "with --kill", "dir", "set")
		}
		if err = cmp.Or(err, plainOnly(cmd, c)); err != nil {
			return err
		}
		input.NoteReplaced(cmd, "set", o.Set)
		if !asJSON {
			o.Out = cmd.OutOrStdout()
		}
		o.Progress = progressOf(cmd)
		r, err := Failover(cmd.Context(), o)
		if r != nil && len(r.Interruptions) > 0 {
			print := func() error { return r.WriteTable(cmd.OutOrStdout()) }
			if asJSON {
				print = func() error { return json.NewEncoder(cmd.OutOrStdout()).Encode(r) }
			}
			err = errors.Join(err, print())
		}
		if err == nil && worst > 0 && r.Worst > worst {
			err = fmt.Errorf("the longest of %d outages took %v, more than --at-most %v", len(r.Interruptions), r.Worst, worst)
		}
		return err
	}
	f := cmd.Flags()
	f.StringVar(&o.Dir, "dir", "", "directory for temporary data (default the system's)")
	f.StringArrayVar(&o.Set, "set", nil, "set a configuration `KEY=VALUE` on the started nodes; repeatable")
	f.StringVar(&o.Kill, "kill", "", "shell `COMMAND` that interrupts node $NODE of the cluster at --bootstrap")
	f.StringVar(&o.Restart, "restart", "", "shell `COMMAND` that restarts node $NODE")
	f.BoolVar(&o.Commits, "commits", false, "commit offsets instead of producing, to measure the failover of group coordinators")
	f.StringVar(&o.Driver, "driver", DriverRaw, "raw or client (franz-go)")
	f.IntVar(&o.Count, "count", 30, "number of interruptions")
	f.DurationVar(&o.Pause, "pause", 0, "freeze nodes for this time instead of killing them")
	f.BoolVar(&o.Stop, "stop", false, "stop nodes cleanly (SIGTERM) and measure the slowest produce request")
	f.DurationVar(&o.Settle, "settle", 300*time.Millisecond, "pause after all replicas are in sync")
	f.DurationVar(&worst, "at-most", 0, "fail if an outage takes longer")
	f.BoolVar(&asJSON, "json", false, "print JSON")
	cmd.MarkFlagsMutuallyExclusive("pause", "stop", "kill")
	return cmd
}

func newColdStartCommand() *cobra.Command {
	var dir string
	var count int
	cmd := &cobra.Command{
		Use:   "cold-start",
		Short: "Measure the time to start a new cluster of three nodes",
		Long: `Cold-start starts three nodes on empty directories and measures the time until
the first record is acknowledged with acks=all. This includes forming the
cluster, electing a controller, registering the nodes and creating the topic.`,
		Example: "  chronik bench cold-start --count 10",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			self, err := os.Executable()
			if err != nil {
				return err
			}
			all, err := ColdStarts(cmd.Context(), self, dir, count)
			if err != nil {
				return err
			}
			slices.Sort(all)
			return output.Printf(cmd, "%d cold starts of three nodes until the first acknowledged record: median %v, min %v, max %v\n",
				len(all), all[len(all)/2].Round(time.Millisecond), all[0].Round(time.Millisecond), all[len(all)-1].Round(time.Millisecond))
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "", "directory for temporary data (default the system's)")
	cmd.Flags().IntVar(&count, "count", 5, "number of starts")
	return cmd
}
