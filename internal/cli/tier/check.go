package tier

import (
	"fmt"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
	"chronik/internal/base/units"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/remote/bucket"
)

func newCheck() *cobra.Command {
	var megabytes int64
	cmd := &cobra.Command{
		Use:   "check [BUCKET]",
		Short: "Check the access to the bucket, and measure its rate",
		Long: `Write, read, list and delete test objects in the configured bucket. The command
checks every permission that tiered storage needs, and that the store refuses to
overwrite objects. It explains what is wrong, for example the region or the
clock.

It uses the configuration of 'chronik start', but no node: run it before you set
the bucket. The environment has the credentials, as for a node.`,
		Example: `  chronik tier check --config /etc/chronik/chronik.toml
  chronik tier check s3://history/chronik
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
			cfg, err := config.Load(src)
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
	cmd.Flags().StringArray("set", nil, "set any configuration `KEY=VALUE`; repeatable")
	cmd.Flags().Int64Var(&megabytes, "size", 64, "size of the transfer that measures the rate, in `MiB`")
	input.WithUnit(cmd.Flags(), units.Mebibytes, "size")
	return cmd
}

// checkBucket prints the result of each step.
func checkBucket(cmd *cobra.Command, b bucket.Bucket, size int64) error {
	out := cmd.OutOrStdout()
	_, _ = fmt.Fprintln(out, b.Name())
	failed := 0
	bucket.Check(cmd.Context(), b, size, func(s bucket.Step) {
		switch {
		case s.Err != nil:
			failed++
			_, _ = fmt.Fprintf(out, "FAILED  %s: %v\n", s.Name, s.Err)
		case s.Bytes > 0:
			_, _ = fmt.Fprintf(out, "ok      %s %s: %s/s\n", s.Name, output.Size(s.Bytes), output.Size(int64(float64(s.Bytes)/s.Took.Seconds())))
		default:
			_, _ = fmt.Fprintf(out, "ok      %s\n", s.Name)
		}
	})
	if failed > 0 {
		return fmt.Errorf("%s cannot be used for tiered storage: %s failed", b.Name(), output.Counted(failed, "check"))
	}
	return nil
}
