package apply

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	clustercommand "chronik/internal/cli/cluster"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/schema"
	"chronik/internal/cli/state"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/admin"
)

// flags say how to reach a cluster and its registry.
type flags struct {
	*connect.ClusterFlags
	registry *connect.RegistryFlags
}

func addFlags(cmd *cobra.Command) flags {
	c := connect.AddClusterFlags(cmd)
	return flags{c, c.AddRegistryFlag(cmd)}
}

// withCluster calls run with a context without --timeout, which limits each request.
func (f flags) withCluster(cmd *cobra.Command, run func(context.Context, *cluster) error) error {
	if f.registry.InContext() {
		return exit.Usagef("--registry: the file has all contexts; give the URL without /contexts/")
	}
	if err := f.registry.Check(); err != nil {
		return err
	}
	var registry *serde.Client
	defer func() {
		if registry != nil {
			registry.Close()
		}
	}()
	return f.WithClient(cmd, func(_ context.Context, client *kgo.Client) error {
		return run(cmd.Context(), &cluster{
			Client: limited(admin.Over(client), f.Timeout),
			registry: func(ctx context.Context) (_ *serde.Client, err error) {
				registry, err = f.registry.Registry(ctx)
				return registry, err
			},
			resize: func(_ context.Context, topic string, replicas int, check bool) error {
				if check {
					return clustercommand.CheckResize(cmd, f.ClusterFlags, topic, replicas)
				}
				return clustercommand.Resize(cmd, f.ClusterFlags, topic, replicas, false)
			},
		})
	})
}

type applyFlags struct {
	flags
	dryRun, prune, yes, readOnly bool
}

// Command returns `chronik apply`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "apply FILE",
		Short: "Make topics, settings, ACLs, quotas and schemas match a file",
		Long: `Apply checks a YAML file, prints how the cluster differs from it, and makes
those changes. The file - is standard input. 'chronik export' prints such a
file:

  topics:
    orders:
      partitions: 6
      config:
        retention.ms: 86400000
  acls:
    - {user: alice, allow: [read], topics: [orders], groups: [billing]}

Topics and other objects that the file omits are kept. --prune deletes them, but
only in the sections that the file has. Apply asks before it deletes anything,
including records that a shorter retention removes. After a failure, repeat the
command.

With --dry-run, the exit code is 0 if nothing differs, 5 if something does, and
1 if the cluster would refuse a change.`,
		Example: `  chronik apply cluster.yaml --dry-run
  chronik apply cluster.yaml
  chronik apply cluster.yaml --prune --yes`,
		Args: cobra.ExactArgs(1),
	}
	f := &applyFlags{flags: addFlags(cmd)}
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "print the difference and change nothing")
	cmd.Flags().BoolVar(&f.readOnly, "ignore-rights", false, "with --dry-run: do not fail if the user lacks permission to make the changes")
	cmd.Flags().BoolVar(&f.prune, "prune", false, "delete everything that is missing from the file's sections")
	cmd.Flags().BoolVar(&f.yes, "yes", false, "do not ask before deleting")
	f.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if f.readOnly && !f.dryRun {
			return exit.Usagef("--ignore-rights needs --dry-run")
		}
		want, _, err := readFile(args[0], cmd.InOrStdin())
		if err != nil {
			return exit.Usage(printableError{err})
		}
		return f.withCluster(cmd, func(ctx context.Context, c *cluster) error {
			return f.apply(ctx, cmd, c, want, args[0] != "-" && output.IsTerminal(cmd.InOrStdin()))
		})
	}
	return cmd
}

// readFile reads a file, or stdin for "-". It also returns the files that the file names.
func readFile(name string, stdin io.Reader) (*state.State, []string, error) {
	if name == "-" && stdin != nil {
		return state.Read("stdin", stdin)
	}
	file, err := os.Open(name)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = file.Close() }()
	return state.Read(name, file)
}

// printableError escapes control characters, which a message may quote from the file.
type printableError struct{ error }

func (e printableError) Error() string {
	var text strings.Builder
	(&output.Lines{W: &text}).Printf("%v", e.error)
	return strings.TrimSuffix(text.String(), "\n")
}

func (e printableError) Unwrap() error { return e.error }

func (f *applyFlags) apply(ctx context.Context, cmd *cobra.Command, c *cluster, want *state.State, canAsk bool) error {
	p, err := newPlan(ctx, c, want, f.prune, &login{f.Principal()})
	if err != nil {
		return printableError{err}
	}
	refused := slices.DeleteFunc(p.check(ctx), func(err error) bool { return f.readOnly && denied(err) })
	if err := errors.Join(joinSome(p.unmet), joinSome(refused)); err != nil {
		if f.dryRun && slices.ContainsFunc(refused, denied) {
			return printableError{fmt.Errorf("%w\nNothing was changed; --ignore-rights prints the difference all the same", err)}
		}
		return printableError{fmt.Errorf("%w\nNothing was changed", err)}
	}
	if p.unchecked && f.dryRun {
		output.Note(cmd, schema.NoDryRun)
	}
	p.countLosses(ctx)
	changes := p.changes()
	difference := cmd.OutOrStdout()
	if f.JSON {
		difference = cmd.ErrOrStderr()
	}
	deletions, err := p.print(difference)
	target := ""
	if err == nil && deletions > 0 && !f.dryRun && !f.yes {
		target, err = c.name(ctx)
	}
	switch {
	case err != nil:
		return err
	case len(changes) == 0:
	case f.dryRun:
		err = exit.With(exit.Differs, nil)
	case deletions > 0 && !f.yes && !canAsk:
		err = fmt.Errorf("%s would delete something in %s; nothing was changed. Confirm with --yes", output.Counted(deletions, "change"), target)
	case deletions > 0 && !f.yes:
		if err = input.Confirm(cmd, "make these changes in "+target); err != nil {
			break
		}
		fallthrough
	default:
		err = p.runAndReport(ctx, difference)
	}
	if f.JSON {
		result := struct {
			Changes []*change `json:"changes"`
			Kept    []string  `json:"kept"`
			DryRun  bool      `json:"dry_run"`
		}{changes, append([]string{}, p.kept...), f.dryRun}
		if err := output.JSON(cmd.OutOrStdout(), result); err != nil {
			return err
		}
	}
	return err
}

// print prints the difference, and returns the number of changes that need a confirmation.
func (p *plan) print(w io.Writer) (deletions int, err error) {
	lines, changes := output.Lines{W: w}, p.changes()
	for _, c := range changes {
		lines.Printf("%s %s", map[string]string{create: "+", alter: "~", remove: "-"}[c.Action], output.Printable(c.Name))
		for _, detail := range c.Details {
			lines.Printf("    %s", detail)
		}
		for _, loss := range c.Losses {
			lines.Printf("    ! DELETES RECORDS: %s", loss)
		}
		if c.Amount != nil {
			lines.Printf("    ! this %s", c.Amount.Amount(output.Size))
		}
		if c.Deletes {
			deletions++
		}
	}
	if len(p.kept) > 0 {
		lines.Printf("not in the file, and kept: %s", output.Printable(output.SomeOf(p.kept)))
	}
	switch {
	case len(changes) == 0:
		lines.Printf("no changes")
	case deletions > 0:
		lines.Printf("%s, %d with deletions", output.Counted(len(changes), "change"), deletions)
	default:
		lines.Printf("%s", output.Counted(len(changes), "change"))
	}
	return deletions, lines.Err
}

func (p *plan) runAndReport(ctx context.Context, w io.Writer) error {
	err := p.run(ctx)
	if err == nil {
		_, err = fmt.Fprintln(w, "applied")
		return err
	}
	changes, done := p.changes(), 0
	for _, c := range changes {
		if c.Done {
			done++
		}
	}
	return printableError{fmt.Errorf("%w\n%d of %s are done; remove the cause, and repeat the command to make the others", err, done, output.Counted(len(changes), "change"))}
}
