package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/spf13/cobra"

	"chronik/internal/cli/acl"
	"chronik/internal/cli/apply"
	"chronik/internal/cli/audit"
	"chronik/internal/cli/backup"
	"chronik/internal/cli/bench"
	"chronik/internal/cli/bench/sizing"
	"chronik/internal/cli/cert"
	"chronik/internal/cli/cluster"
	"chronik/internal/cli/consume"
	"chronik/internal/cli/dev"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/explain"
	"chronik/internal/cli/group"
	"chronik/internal/cli/health"
	"chronik/internal/cli/input"
	"chronik/internal/cli/link"
	"chronik/internal/cli/log"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
	"chronik/internal/cli/produce"
	"chronik/internal/cli/queue"
	"chronik/internal/cli/quota"
	"chronik/internal/cli/recovery"
	"chronik/internal/cli/region"
	"chronik/internal/cli/restore"
	"chronik/internal/cli/schema"
	"chronik/internal/cli/search"
	"chronik/internal/cli/start"
	"chronik/internal/cli/table"
	"chronik/internal/cli/telemetry"
	"chronik/internal/cli/tier"
	"chronik/internal/cli/topic"
	"chronik/internal/cli/txn"
	"chronik/internal/cli/user"
	"chronik/internal/cli/verify"
)

// Main runs the command line and returns the exit code.
func Main(args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return Execute(context.Background(), args, stdin, stdout, stderr)
}

// Execute is like Main, but takes the command's context.
func Execute(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return Run(ctx, newRoot(), args, stdin, stdout, stderr)
}

// Run is like Execute, for a tree from [Root] that the caller has extended.
func Run(ctx context.Context, root *cobra.Command, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	root.SetArgs(args)
	root.SetIn(stdin)
	out := &output.Checked{To: stdout}
	root.SetOut(output.Clean{To: out})
	root.SetErr(output.Clean{To: stderr})
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		err = out.Failure()
	}
	if err == nil {
		input.NoteUnused(cmd)
		return exit.OK
	}
	var failure *exit.Error
	if !errors.As(err, &failure) {
		failure = &exit.Error{Code: exit.Failure, Err: err}
	}
	if failure.Err != nil {
		errs := output.Clean{To: process.AtLevel(stderr, slog.LevelError)}
		_, _ = fmt.Fprintf(errs, "chronik: %s\n", output.ErrorText(explainDenial(cmd, failure.Err), args))
	}
	return failure.Code
}

// Check returns an error if a command line has an unknown command, invalid flags or the wrong
// number of arguments. It runs nothing.
func Check(args []string) error {
	cmd, rest, err := newRoot().Find(args)
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}
	return cmd.ValidateArgs(cmd.Flags().Args())
}

// Root returns the tree of all commands.
func Root() *cobra.Command { return newRoot() }

func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "chronik",
		Short: "Kafka-compatible, replicated, durable event log",
		Long: `chronik is a Kafka-compatible, replicated, durable event log in one binary.
Existing Kafka clients and tools work unchanged.

Start a node, then produce and consume records:

  chronik start
  echo hello | chronik produce greetings
  chronik consume greetings --from start

Pages such as docs/start/concepts.md are in the source tree, and are installed
in /usr/share/doc/chronik or /usr/local/share/doc/chronik.

Exit codes:
  0  success
  1  failure
  2  invalid flags, arguments or configuration
  3  a node could not make data durable, or found an old copy of its data
  4  startup or a clean shutdown was interrupted
  5  apply --dry-run found a difference
  6  restore found objects of the backup missing or damaged`,
		SilenceUsage:      true,
		SilenceErrors:     true,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	root.AddCommand(commands()...)
	root.SetUsageFunc(printUsage)
	input.AddHints(root)
	return root
}

// commands returns all commands.
func commands() []*cobra.Command {
	return []*cobra.Command{
		start.Command(Version, release()),
		dev.Command(),
		topic.Command(),
		produce.Command(),
		consume.Command(),
		search.Command(),
		search.TraceCommand(),
		search.GetCommand(),
		search.DeleteKeyCommand(),
		search.EraseCommand(),
		search.ErasuresCommand(),
		schema.Command(),
		apply.Command(),
		apply.ExportCommand(),
		group.Command(),
		queue.Command(),
		txn.Command(),
		user.Command(),
		acl.Command(),
		acl.RoleCommand(),
		cluster.Command(),
		cert.Command(),
		quota.Command(),
		health.Command(),
		telemetry.Command(),
		explain.Command(),
		table.Command(),
		audit.Command(),
		tier.Command(),
		verify.Command(),
		backup.Command(),
		restore.Command(),
		recovery.Command(release()),
		region.Command(),
		link.Command(),
		sizing.AddTo(bench.Command()),
		log.Command(),
		newVersion(),
		newCompletion(),
		newMan(),
		newConfigurationHelp(),
	}
}

func newCompletion() *cobra.Command {
	return &cobra.Command{
		Use:   "completion bash|zsh|fish|powershell",
		Short: "Print a shell completion script",
		Example: `  source <(chronik completion bash)    # this shell; the others are permanent
  chronik completion bash > /etc/bash_completion.d/chronik
  chronik completion zsh > "${fpath[1]}/_chronik"
  chronik completion fish > ~/.config/fish/completions/chronik.fish`,
		Args:                  cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		ValidArgs:             []string{"bash", "zsh", "fish", "powershell"},
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			root, out := cmd.Root(), output.Raw(cmd.OutOrStdout())
			switch args[0] {
			case "bash":
				return root.GenBashCompletionV2(out, true)
			case "zsh":
				return root.GenZshCompletion(out)
			case "fish":
				return root.GenFishCompletion(out, true)
			case "powershell":
				return root.GenPowerShellCompletionWithDesc(out)
			}
			return fmt.Errorf("unknown shell %s", args[0])
		},
	}
}
