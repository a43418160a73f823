package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/units"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/remote/bucket"
)

// Command returns `chronik tier`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "tier",
		Short: "Check, flush and verify tiered storage",
		Example: `  chronik tier check s3://history/chronik
  chronik tier verify
  chronik tier flush orders`,
	}
	cmd.AddCommand(newCheck(), newClaim(), newFlush(), newVerify())
	return cmd
}

func newFlush() *cobra.Command {
	var c *connect.ClusterFlags
	cmd := &cobra.Command{
		Use:   "flush TOPIC",
		Short: "Upload all records of a topic now",
		Long: `Flush uploads the newest records of each partition, and returns once all records
up to now are in the bucket, and listed in a backup. Without a flush, records
are uploaded when their segment is full or older than segment.ms.

You need permission to change the topic's configuration.`,
		Example: "  chronik tier flush orders",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			flush := func(dryRun bool) error {
				return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
					if err := a.Dry(dryRun).SetConfig(ctx, admin.Topic, args[0], map[string]*string{kafkaapi.FlushKey: new("true")}); err != nil {
						return fmt.Errorf("flush %s: %w", args[0], err)
					}
					return nil
				})
			}
			err := flush(false)
			if errors.Is(err, context.DeadlineExceeded) {
				refused := flush(true) // a dry run tests the bucket
				if errors.Is(refused, kerr.KafkaStorageError) || errors.Is(refused, kerr.PolicyViolation) {
					return refused
				}
				output.Advise(cmd, "if uploads fail, `chronik topic describe %s` shows why", args[0])
			}
			if err != nil {
				return err
			}
			return output.Printf(cmd, "all records of %s are in the bucket\n", args[0])
		},
	}
	c = connect.AddClusterFlags(cmd)
	cmd.ValidArgsFunction = c.CompleteTopics()
	return cmd
}

// verifyPatience is the timeout for one request of a verification. It is long, because a node reads
// at least one whole object, and retries if the bucket is slow.
const verifyPatience = 10 * time.Minute

func newVerify() *cobra.Command {
	var c *connect.ClusterFlags
	var read bool
	cmd := &cobra.Command{
		Use:   "verify [TOPIC]",
		Short: "Compare the objects in the bucket with the metadata",
		Long: `Verify checks that all of the topics' objects exist in the bucket with the right
size, and lists orphaned objects. With --read it also downloads every object and
verifies its checksums, its offsets and its aborted transactions.

The exit code is 1 if an object is missing or corrupt, or if a replica is known
to be damaged or to differ. Orphaned objects are deleted after a day.`,
		Example: `  chronik tier verify
  chronik tier verify orders --read`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			query := url.Values{}
			if len(args) > 0 {
				query.Set("topic", args[0])
			}
			if read {
				query.Set("read", "true")
			}
			var nodes []connect.Node
			err := c.WithNodes(cmd, func(_ context.Context, found []connect.Node) error { nodes = found; return nil })
			if err != nil {
				return err
			}
			all, err := verifyTier(cmd.Context(), nodes, query)
			if err != nil {
				return err
			}
			err = c.Print(cmd, all, func(io.Writer) error { return printTierVerification(cmd, all) })
			if len(all.Findings) > 0 {
				noteBucketProblems(cmd, nodes)
			}
			return errors.Join(err, tierProblems(all), replicaProblems(cmd.Context(), nodes, query.Get("topic")))
		},
	}
	c = connect.AddClusterFlags(cmd)
	c.AddJSON(cmd)
	cmd.Flags().BoolVar(&read, "read", false, "read all objects and compare their checksums")
	cmd.ValidArgsFunction = c.CompleteTopics()
	return cmd
}

// verifyTier verifies the objects in the bucket with a series of requests, each continuing where
// the last one ended. If a node fails, the next node continues.
func verifyTier(ctx context.Context, nodes []connect.Node, query url.Values) (api.TierVerification, error) {
	all := api.TierVerification{Findings: []api.TierFinding{}}
	var errs []error
	for len(nodes) > 0 {
		var part api.TierVerification
		nodes[0].Patience = verifyPatience
		if err := nodes[0].Get(ctx, "/v1/tier/verify?"+query.Encode(), &part); err != nil {
			errs = append(errs, err)
			nodes = nodes[1:]
			continue
		}
		all.Node, all.Objects, all.Bytes = part.Node, all.Objects+part.Objects, all.Bytes+part.Bytes
		all.Findings = append(all.Findings, part.Findings...)
		if part.Next == "" {
			return all, nil
		}
		query.Set("from", part.Next)
	}
	return all, errors.Join(errs...)
}

func printTierVerification(cmd *cobra.Command, v api.TierVerification) error {
	if len(v.Findings) > 0 {
		var rows [][]string
		for _, f := range v.Findings {
			partition := "-"
			if f.Topic != "" {
				partition = fmt.Sprintf("%s/%d", f.Topic, f.Partition)
			}
			rows = append(rows, []string{partition, f.Kind, f.Object, f.Detail})
		}
		if err := output.Table(cmd.OutOrStdout(), []string{"PARTITION", "FOUND", "OBJECT", "DETAIL"}, rows); err != nil {
			return err
		}
	}
	if v.Objects == 0 && len(v.Findings) == 0 {
		return output.Println(cmd, "there are no records in the bucket, unless they are so new that only packs have them")
	}
	return output.Printf(cmd, "%s with %s of records verified\n", human.Count(v.Objects, "object"), human.Size(v.Bytes))
}

func tierProblems(v api.TierVerification) error {
	missing, damaged := 0, 0
	for _, f := range v.Findings {
		switch f.Kind {
		case api.FindingMissing:
			missing++
		case api.FindingDamaged:
			damaged++
		}
	}
	if missing+damaged == 0 {
		return nil
	}
	return fmt.Errorf("%s missing, %d damaged\n"+
		"`chronik tier flush TOPIC` uploads missing ones again if the leader still has their records. "+
		"Otherwise put them back from a copy of the bucket; only if no node has their records, delete the records "+
		"up to their end (DeleteRecords, as with kafka-delete-records.sh)", human.Count(missing, "object"), damaged)
}

// replicaProblems returns an error if a replica is damaged, or differs from another one or from the
// bucket: the objects may then be wrong although their checksums are right.
func replicaProblems(ctx context.Context, nodes []connect.Node, topic string) error {
	path := "/v1/audit"
	if topic != "" {
		path += "?topic=" + url.QueryEscape(topic)
	}
	// Any node can verify the bucket, so those that do not respond are no failure.
	views, _ := connect.GetEach(ctx, nodes, path, func(v *api.AuditView) kafka.BrokerID { return v.Node })
	for _, v := range slices.DeleteFunc(views, func(v *api.AuditView) bool { return v == nil }) {
		for _, r := range v.Replicas {
			why := r.Missing
			if r.Repairing {
				why = "the replica is damaged"
			}
			for _, other := range r.Compared {
				why = cmp.Or(why, other.Difference)
			}
			if why != "" {
				return fmt.Errorf("%s/%d on node %d: %s\n`chronik audit` shows all replicas", r.Topic, r.Partition, v.Node, why)
			}
		}
	}
	return nil
}

func newClaim() *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "claim",
		Short: "Make this cluster the owner of its bucket again",
		Long: `Make this cluster the owner of its bucket again. This deletes the records that
only the current owner has written, and fences that cluster if it still runs. To
keep those records, run 'chronik restore' on empty nodes instead, or claim a
copy of the bucket.

A cluster is fenced from the bucket if it runs on a copy or an old snapshot of
its data and the bucket has a newer history, if the bucket lacks its objects, or
if another cluster was restored from the bucket or promoted. In the last case,
stop the other cluster and wait twice backup.interval.ms before you claim.

You need permission to change the cluster's configuration.`,
		Example: `  chronik tier claim --dry-run
  chronik tier claim`,
		Args: cobra.NoArgs,
	}
	c := connect.AddClusterFlags(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print why the cluster is fenced, check the claim, and change nothing")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		noteForeignRows(cmd, c)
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

// noteForeignRows warns a fenced cluster that has tables. A table cannot always undo the
// commits of a copy. The claim itself needs no HTTP.
func noteForeignRows(cmd *cobra.Command, c *connect.ClusterFlags) {
	var backups api.BackupsView
	if c.Get(cmd.Context(), "/v1/backups", &backups) != nil || backups.Fenced == "" {
		return
	}
	var v api.TablesView
	if c.Get(cmd.Context(), "/v1/tables", &v) == nil && len(v.Tables) > 0 {
		output.Note(cmd, "if another cluster has used this directory, the rows that it has added to Iceberg tables "+
			"may stay there; to be rid of them, see \"Start a table anew\" in docs/reference/tables.md")
	}
}

// noteBucketProblems warns against deleting objects that a fenced node reports as unreferenced.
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

func newCheck() *cobra.Command {
	var megabytes int64
	cmd := &cobra.Command{
		Use:   "check [BUCKET]",
		Short: "Check access to the bucket, and measure its throughput",
		Long: `Write, read, list and delete test objects in the configured bucket. The command
checks every permission that tiered storage needs, and that the store refuses to
overwrite objects. It explains what is wrong, for example the region or the
clock. With bucket.encryption.key, it checks that the store encrypts every kind
of object with that key.

It takes the same settings as 'chronik start' but needs no running node, so you
can run it before you configure the bucket. It reads the credentials from the
environment, as a node does.`,
		Example: `  chronik tier check --config /etc/chronik/chronik.toml
  chronik tier check s3://history/chronik
  chronik tier check abfss://history@acme.dfs.core.windows.net/chronik
  chronik tier check s3://history \
    --set bucket.endpoint=https://minio.example:9000`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if megabytes < 1 {
				return exit.Usagef("--size %d: want at least 1", megabytes)
			}
			src, err := input.ConfigSources(cmd)
			if err != nil {
				return err
			}
			if len(args) == 1 {
				src.Flags["bucket"] = args[0]
			}
			cfg, err := input.LoadOrPackage(cmd, src, func(cfg *config.Config) bool { return cfg.Bucket != "" })
			if err != nil {
				return exit.Usage(err)
			}
			if cfg.Bucket == "" {
				return exit.Usagef("no bucket is configured: give one, or a --config FILE that sets bucket")
			}
			b, err := bucket.Open(bucket.ConfigFrom(cfg))
			if err != nil {
				return exit.Usage(err)
			}
			defer func() { _ = b.Close() }()
			return checkBucket(cmd, b, megabytes<<20)
		},
	}
	cmd.Flags().String("config", "", "read the node's configuration `FILE` (environment: "+config.EnvConfig+")")
	cmd.Flags().StringArray("set", nil, "any setting, as `KEY=VALUE`; repeatable")
	cmd.Flags().Int64Var(&megabytes, "size", 64, "size of the throughput test, in `MiB`")
	input.WithUnit(cmd.Flags(), units.Mebibytes, "size")
	return output.AddReport(cmd, "checks")
}

// stepJSON is a step in the output of `tier check --json`.
type stepJSON struct {
	Name    string  `json:"name,omitempty"`
	Error   string  `json:"error,omitempty"` // absent if the step has succeeded
	Note    string  `json:"note,omitempty"`
	Bytes   int64   `json:"bytes,omitempty"`
	Seconds float64 `json:"seconds,omitempty"`
}

// checkBucket prints the result of each step.
func checkBucket(cmd *cobra.Command, b bucket.Bucket, size int64) error {
	out := cmd.OutOrStdout()
	_, _ = fmt.Fprintln(out, b.Name())
	output.Report(cmd, "bucket", b.Name())
	failed := 0
	bucket.Check(cmd.Context(), b, size, func(s bucket.Step) {
		step := stepJSON{Name: s.Name, Note: s.Note, Bytes: s.Bytes, Seconds: s.Took.Seconds()}
		if s.Err != nil {
			step.Error = s.Err.Error()
		}
		output.ReportItem(cmd, "checks", step)
		switch {
		case s.Err != nil:
			failed++
			_, _ = fmt.Fprintf(out, "FAILED  %s: %v\n", s.Name, s.Err)
		case s.Note != "":
			_, _ = fmt.Fprintf(out, "note    %s\n", s.Note)
		case s.Bytes > 0:
			_, _ = fmt.Fprintf(out, "ok      %s %s: %s/s\n", s.Name, human.Size(s.Bytes), human.Size(int64(float64(s.Bytes)/s.Took.Seconds())))
		default:
			_, _ = fmt.Fprintf(out, "ok      %s\n", s.Name)
		}
	})
	if failed > 0 {
		return fmt.Errorf("%s cannot be used for tiered storage: %s failed", b.Name(), human.Count(failed, "check"))
	}
	return nil
}
