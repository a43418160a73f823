package cluster

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
)

func newAdvertise(c *connect.ClusterFlags) *cobra.Command {
	var reset bool
	cmd := &cobra.Command{
		Use:   "advertise NODE [[LISTENER://]HOST:PORT...]",
		Short: "Change the address that clients get for a running node",
		Long: `Advertise sets the address at which clients reach a node, for example after a
container's port was published under a random number. LISTENER is the name in
the node's key kafka, or else its protocol: PLAINTEXT (the default), SSL,
SASL_PLAINTEXT or SASL_SSL. Listeners that are not named have the address of the
node's start.

The cluster stores the addresses as the node's key advertised.listeners. They
override --advertise, also after a restart, until --reset.

The command connects only to the bootstrap address, so it also works while the
advertised addresses are unreachable.`,
		Example: `  chronik cluster advertise 1 localhost:32768 -b localhost:32768
  chronik cluster advertise 2 EXTERNAL://kafka.example.com:31002
  chronik cluster advertise 1 --reset`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := nodeID(args[0])
			if err != nil {
				return exit.Usage(err)
			}
			if reset == (len(args) > 1) {
				return exit.Usage(errors.New("give either the addresses of the node or --reset"))
			}
			value, err := advertisedValue(args[1:])
			if err != nil {
				return exit.Usage(err)
			}
			if err := c.AlterNodeAtBootstrap(cmd, id, map[string]string{config.AdvertisedKey: value}); err != nil {
				return err
			}
			if reset {
				value = "the addresses of its start"
			}
			return output.Println(cmd, fmt.Sprintf("node %d advertises %s", id, value))
		},
	}
	cmd.Flags().BoolVar(&reset, "reset", false, "advertise the addresses of the node's start again")
	return cmd
}

// advertisedValue returns the value of advertised.listeners for the addresses in the arguments.
func advertisedValue(args []string) (string, error) {
	list := config.SplitList(strings.Join(args, ","))
	if len(list) == 0 && len(args) > 0 {
		return "", errors.New("the address is empty: want HOST:PORT")
	}
	for i, e := range list {
		name, addr, named := strings.Cut(e, "://")
		if !named {
			name, addr = "PLAINTEXT", e
		}
		if _, _, err := config.SplitHostPort(addr); err != nil {
			return "", err
		}
		list[i] = config.KafkaListener(name) + "://" + addr
	}
	return strings.Join(list, ","), nil
}
