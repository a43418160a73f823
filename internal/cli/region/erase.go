package region

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
	"chronik/internal/cli/takeover"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

func newErase(c *connect.ClusterFlags) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "erase TOPIC",
		Short: "Erase a standby's copy of a topic that has left the backup",
		Long: `Erase this standby's copy of a topic that 'chronik region status' lists as kept.
The primary's topic does not change. If it returns to the backup, the standby
copies it again.

If the primary has lost a partition, the copy may be the last one. The command
asks first, or needs --yes.`,
		Example: `  chronik region erase clicks --dry-run
  chronik region erase clicks`,
		Args: cobra.ExactArgs(1),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check that the copy can be erased, and change nothing")
	question := input.AddQuestion(cmd)
	cmd.Flag("yes").Usage = "do not ask; needed without a terminal"
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		topic := args[0]
		if err := checkKept(cmd, c, topic); err != nil {
			return err
		}
		if dryRun {
			if err := c.CheckBrokers(cmd, metadata.ErasesKey, topic); err != nil {
				return err
			}
			return output.Println(cmd, "would erase this standby's copy of "+topic)
		}
		purpose := "erase this standby's copy of " + topic
		if yes, _ := cmd.Flags().GetBool("yes"); !yes && !question.Due() {
			return exit.Usagef("add --yes to %s", purpose)
		}
		if err := question.Ask(purpose); err != nil {
			return err
		}
		return erase(cmd, c, topic)
	}
	return cmd
}

func keeps(v *api.RegionView, topic string) bool {
	return slices.ContainsFunc(v.Kept, func(k api.KeptTopicView) bool { return k.Topic == topic })
}

// checkKept returns an error unless the cluster is a standby with a kept copy of the topic.
func checkKept(cmd *cobra.Command, c *connect.ClusterFlags, topic string) error {
	var v api.RegionView
	switch err := c.Get(cmd.Context(), "/v1/region", &v); {
	case err != nil:
		return err
	case v.Follows == "":
		return errors.New("this cluster follows no other one; run the command on the standby")
	case !keeps(&v, topic):
		return fmt.Errorf("this standby has no kept copy of %s; 'chronik region status' lists them. "+
			"A topic is kept once it has neither tiered storage nor a backup on the primary", topic)
	}
	return nil
}

// erasing returns the topics in metadata.ErasesKey.
func erasing(cmd *cobra.Command, c *connect.ClusterFlags) (topics []string, err error) {
	err = c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		config, err := a.Config(ctx, admin.Broker, "", metadata.ErasesKey)
		topics = metadata.TopicNames(config.Value(metadata.ErasesKey))
		return err
	})
	return topics, err
}

// erase returns once the copy is gone. The cluster clears the key when all partitions are erased.
// A command for another topic may overwrite it before that, so it is set again if necessary.
func erase(cmd *cobra.Command, c *connect.ClusterFlags, topic string) error {
	defer process.Interruptible(cmd)()
	for late := time.After(takeover.Patience); ; {
		requested, err := erasing(cmd, c)
		if err != nil {
			return err
		}
		var v api.RegionView
		if err := c.Get(cmd.Context(), "/v1/region", &v); err == nil && !slices.Contains(requested, topic) {
			switch {
			case v.Follows == "":
				return errors.New("this cluster was promoted meanwhile; check the topic with 'chronik topic describe'")
			case !keeps(&v, topic):
				return output.Println(cmd, "erased this standby's copy of "+topic)
			}
			if err := c.SetBrokers(cmd, metadata.ErasesKey, strings.Join(append(requested, topic), ",")); err != nil {
				return err
			}
		}
		select {
		case <-time.After(takeover.Poll):
		case <-late:
			output.Note(cmd, "some partitions are not erased yet; 'chronik cluster status' shows any that are offline")
		case <-cmd.Context().Done():
			return errors.New("interrupted; the cluster continues to erase the copy, see 'chronik region status'")
		}
	}
}
