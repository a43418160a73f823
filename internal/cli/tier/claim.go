package tier

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/api"
	"chronik/internal/node/kafkaapi"
)

func newClaim() *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "claim",
		Short: "Make this cluster the owner of its bucket again",
		Long: `Make this cluster the owner of its bucket again. Records that only the present
owner has are deleted from the bucket, and that cluster is fenced if it still
runs. To keep those records, run 'chronik restore' on empty nodes instead, or
claim a copy of the bucket.

A cluster is fenced from the bucket if it runs on a copy or an old snapshot of
its data and the bucket has a newer history, if the bucket lacks its objects, or
if another cluster was restored from it or promoted. A restored or promoted
cluster must have been stopped for twice backup.interval.ms.

You need permission to change the cluster's configuration.`,
		Example: `  chronik tier claim --dry-run
  chronik tier claim`,
		Args: cobra.NoArgs,
	}
	c := connect.AddClusterFlags(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print why the cluster is fenced, check the claim, and change nothing")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if dryRun {
			var v api.BackupsView
			if err := c.Get(cmd.Context(), "/v1/backups", &v); err != nil {
				return err
			}
			owns := fmt.Sprintf("this cluster owns %s/%s: there is nothing to claim", v.Bucket, v.Directory)
			return cmp.Or(output.Println(cmd, cmp.Or(v.Fenced, owns)), c.CheckBrokers(cmd, kafkaapi.ClaimKey, "true"))
		}
		if err := c.SetBrokers(cmd, kafkaapi.ClaimKey, "true"); err != nil {
			return err
		}
		return output.Println(cmd, "this cluster owns its directory in the bucket; `chronik tier verify` shows whether objects are missing")
	}
	return cmd
}

// noteBucketProblems warns that the findings of a fenced node are no reason to delete objects.
func noteBucketProblems(cmd *cobra.Command, nodes []connect.Node) {
	for _, node := range nodes {
		var v api.ClusterView
		if node.Get(cmd.Context(), "/v1/cluster", &v) == nil && len(v.BucketProblems) > 0 {
			output.Note(cmd, "delete no objects by hand: unreferenced ones may be records of another cluster or history. %s",
				strings.Join(v.BucketProblems, "; "))
			return
		}
	}
}
