package bench

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
)

func newMembersCommand() *cobra.Command {
	o := MembersOptions{}
	var asJSON bool
	var atMost time.Duration
	cmd := &cobra.Command{
		Use:   "members",
		Short: "Measure rebalances of a classic group with many members",
		Long: `Members joins many members, each on its own connection, to one classic consumer
group at once. Then another member joins, and leaves. Each time, it measures how
long it takes until all members have an assignment in the same generation.
Members learn of a rebalance from their next heartbeat.`,
		Example: "  chronik bench members\n  chronik bench members --members 5000 --heartbeat 1s --at-most 10s",
		Args:    cobra.NoArgs,
	}
	c := connect.AddFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o.Bootstrap = c.Brokers()
		if o.Members < 1 {
			return exit.Usagef("--members %d: want at least 1", o.Members)
		}
		if err := plainOnly(cmd, c); err != nil {
			return err
		}
		o.Progress = progressOf(cmd)
		r, err := Members(cmd.Context(), o)
		if err != nil {
			return c.Explain(err)
		}
		if asJSON {
			err = json.NewEncoder(cmd.OutOrStdout()).Encode(r)
		} else {
			err = r.WriteTable(cmd.OutOrStdout())
		}
		if worst := max(r.Storm, r.Late, r.Leave); err == nil && atMost > 0 && worst > atMost {
			err = fmt.Errorf("the slowest step took %v, more than --at-most %v", worst, atMost)
		}
		return err
	}
	f := cmd.Flags()
	f.IntVar(&o.Members, "members", 1000, "number of members")
	f.DurationVar(&o.Heartbeat, "heartbeat", 3*time.Second, "heartbeat interval of the members")
	f.DurationVar(&o.Session, "session", 45*time.Second, "session timeout of the members")
	f.DurationVar(&o.Patience, "patience", time.Minute, "time limit for a step; also the members' rebalance timeout")
	f.DurationVar(&atMost, "at-most", 0, "fail if a step takes longer")
	f.BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}
