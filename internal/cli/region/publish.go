package region

import (
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/units"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

const (
	publishKey     = "region.publish.interval.ms"
	publishDefault = 5 * time.Second
)

func newPublish(c *connect.ClusterFlags) *cobra.Command {
	return &cobra.Command{
		Use:   "publish [INTERVAL | off]",
		Short: "Let this cluster publish its new records in the bucket",
		Long: `Publish new records for a standby or a restore. Each node writes the new records
of topics with remote storage to the bucket at an interval, by default 5s, and
at least 1s. A cluster that follows this one, or is restored from its bucket,
then lacks only the records of the last interval. The command sets
` + publishKey + ` for all brokers.`,
		Example: `  chronik region publish
  chronik region publish 30s
  chronik region publish off`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			every, err := publishInterval(args)
			if err != nil {
				return exit.Usage(err)
			}
			text := "this cluster does not publish its new records any more"
			var protection api.ProtectionView
			_ = c.Get(cmd.Context(), "/v1/backups/topics", &protection) // it only chooses the text
			if protection.Enabled {
				text = "this cluster still publishes its new records for the backup; 'chronik backup off' ends that"
			}
			if every > 0 {
				text = fmt.Sprintf("this cluster publishes the new records of topics with remote.storage.enable every %v", every)
				if protection.Enabled {
					text = fmt.Sprintf("this cluster publishes the new records of all topics every %v", every)
				}
				// for example, without a bucket
				if err := c.Get(cmd.Context(), "/v1/region", &api.RegionView{}); err != nil {
					output.Note(cmd, "cannot check that the nodes have a bucket: %v", err)
				}
			}
			if err := c.SetBrokers(cmd, publishKey, strconv.FormatInt(every.Milliseconds(), 10)); err != nil {
				return err
			}
			return output.Println(cmd, text)
		},
	}
}

// publishInterval returns 0 for off.
func publishInterval(args []string) (time.Duration, error) {
	switch {
	case len(args) == 0:
		return publishDefault, nil
	case args[0] == "off":
		return 0, nil
	}
	every, err := units.ParseDuration(args[0])
	if err != nil || every < time.Second {
		return 0, fmt.Errorf("%q is not an interval of at least a second, such as 5s, or off", args[0])
	}
	return every, nil
}
