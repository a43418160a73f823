package apply

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/human"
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

// withCluster calls run with a context that has no deadline, because --timeout applies to each
// request.
func (f flags) withCluster(cmd *cobra.Command, run func(context.Context, *cluster) error) error {
	if f.registry.InContext() {
		return exit.Usagef("--registry: the file covers all schema contexts; give the URL without /contexts/")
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
those changes. Use - to read standard input. 'chronik export' prints such a
file:

  topics:
    orders:
      partitions: 6
      config:
        retention.ms: 86400000
  acls:
    - {user: alice, allow: [read], topics: [orders], groups: [billing]}

Topics and other objects that the file omits are kept. --prune deletes them, but
only in the sections present in the file. A role in the file always loses the
members that it does not list. Apply asks before it deletes anything, including
records that a shorter retention removes. After a failure, run it again.

With --dry-run, the exit code is 0 if nothing differs, 5 if something does, and
1 if the cluster would refuse a change.`,
		Example: `  chronik apply cluster.yaml --dry-run
  chronik apply cluster.yaml
  chronik apply cluster.yaml --prune --yes`,
		Args: cobra.ExactArgs(1),
	}
	f := &applyFlags{flags: addFlags(cmd)}
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "print the difference and change nothing")
	cmd.Flags().BoolVar(&f.readOnly, "ignore-permissions", false, "with --dry-run: do not fail if the user lacks permission to make the changes")
	cmd.Flags().BoolVar(&f.prune, "prune", false, "delete everything that is missing from the file's sections")
	cmd.Flags().BoolVar(&f.yes, "yes", false, "do not ask before deleting")
	f.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if f.readOnly && !f.dryRun {
			return exit.Usagef("--ignore-permissions needs --dry-run")
		}
		want, _, err := readFile(args[0], cmd.InOrStdin())
		if err != nil {
			return exit.Usage(err)
		}
		return f.withCluster(cmd, func(ctx context.Context, c *cluster) error {
			return f.apply(ctx, cmd, c, want, args[0] != "-" && output.IsTerminal(cmd.InOrStdin()))
		})
	}
	return cmd
}

// readFile reads a file, or stdin for "-". It also returns the other files that it refers to.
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

func (f *applyFlags) apply(ctx context.Context, cmd *cobra.Command, c *cluster, want *state.State, canAsk bool) error {
	p, err := newPlan(ctx, c, want, f.prune, &login{f.Principal()})
	if err != nil {
		return err
	}
	refused := slices.DeleteFunc(p.check(ctx), func(err error) bool { return f.readOnly && denied(err) })
	if err := errors.Join(joinSome(p.unmet), joinSome(refused)); err != nil {
		if f.dryRun && slices.ContainsFunc(refused, denied) {
			return fmt.Errorf("%w\nNothing was changed; --ignore-permissions prints the difference all the same", err)
		}
		return fmt.Errorf("%w\nNothing was changed", err)
	}
	if p.unchecked && f.dryRun {
		output.Note(cmd, schema.NoDryRun)
	}
	for _, note := range p.notes {
		output.Note(cmd, "%s", note)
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
		err = fmt.Errorf("%s would delete something in %s; nothing was changed. Confirm with --yes", human.Count(deletions, "change"), target)
	case deletions > 0 && !f.yes:
		if err = input.Confirm(cmd, "make these changes in "+target); err != nil {
			break
		}
		fallthrough
	default:
		err = p.runAndReport(ctx, difference)
		if p.changesAccess {
			connect.NoteUnconfirmed(ctx, cmd, c.Client)
		}
	}
	if f.JSON {
		result := struct {
			Changes  []*change `json:"changes"`
			Unlisted []string  `json:"kept"`
			DryRun   bool      `json:"dry_run"`
		}{changes, append([]string{}, p.unlisted...), f.dryRun}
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
		lines.Printf("%s %s", map[string]string{create: "+", alter: "~", remove: "-"}[c.Action], c.Name)
		for _, detail := range c.Details {
			lines.Printf("    %s", detail)
		}
		for _, loss := range c.Losses {
			lines.Printf("    ! DELETES RECORDS: %s", loss)
		}
		if c.Amount != nil {
			lines.Printf("    ! this %s", c.Amount.Amount(human.Size))
		}
		if c.Deletes {
			deletions++
		}
	}
	if len(p.unlisted) > 0 {
		lines.Printf("not in the file, and kept: %s", human.List(p.unlisted, 5))
	}
	switch {
	case len(changes) == 0:
		lines.Printf("no changes")
	case deletions > 0:
		lines.Printf("%s, %d with deletions", human.Count(len(changes), "change"), deletions)
	default:
		lines.Printf("%s", human.Count(len(changes), "change"))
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
	return fmt.Errorf("%w\n%d of %s are done; remove the cause, and repeat the command to make the others",
		err, done, human.Count(len(changes), "change"))
}

// sections are the sections of the file, each with the method that reads it from a cluster.
var sections = []struct {
	name string
	read func(*export, context.Context) error
}{
	{"cluster", (*export).readCluster}, {"topics", (*export).readTopics}, {"groups", (*export).readGroups},
	{"roles", (*export).readRoles}, {"acls", (*export).readACLs},
	{"quotas", (*export).readQuotas}, {"schemas", (*export).readSchemas},
}

// ExportCommand returns `chronik export`.
func ExportCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Print the cluster's state as a file for apply",
		Long: `Export prints the topics, settings, roles, ACLs, quotas and schemas as YAML, for
'chronik apply'. It prints no records, offsets, users or secrets. With access
control, it includes only the topics and subjects that the user may describe.`,
		Example: `  chronik export > cluster.yaml
  chronik export --only topics,acls`,
		Args: cobra.NoArgs,
	}
	f := addFlags(cmd)
	var only, names []string
	for _, s := range sections {
		names = append(names, s.name)
	}
	cmd.Flags().StringSliceVar(&only, "only", nil, "print only these `SECTIONS`: cluster, topics, groups, roles, acls, quotas, schemas")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if unknown, _ := compare(names, only); len(unknown) > 0 {
			return exit.Usagef("--only %s: want cluster, topics, groups, roles, acls, quotas or schemas", unknown[0])
		}
		return f.withCluster(cmd, func(ctx context.Context, c *cluster) error {
			e := &export{cluster: c, note: func(format string, args ...any) { output.Note(cmd, format, args...) }}
			for _, s := range sections {
				if len(only) > 0 && !slices.Contains(only, s.name) {
					continue
				}
				if err := s.read(e, ctx); err != nil {
					return fmt.Errorf("export %s: %w\n--only exports other sections without this one", s.name, err)
				}
			}
			text, err := e.Encode()
			if len(text) > state.BytesMax {
				e.note("apply reads at most %d MiB: split the file, for example with --only", state.BytesMax>>20)
			}
			if err == nil {
				_, err = output.Raw(cmd.OutOrStdout()).Write(text) // YAML escapes what it must
			}
			return err
		})
	}
	return cmd
}

// export is the state of a cluster while it is read.
type export struct {
	*cluster
	state.State
	note    func(format string, args ...any)
	letters *config.Config // the cached result of letterSettings
}

func (e *export) readCluster(ctx context.Context) error {
	values, excluded, err := e.clusterConfig(ctx)
	for _, key := range slices.Sorted(maps.Keys(excluded)) {
		e.note("%s is not exported: %s", key, excluded[key])
	}
	e.State.Cluster = &state.Resource{Config: values}
	return err
}

func (e *export) readTopics(ctx context.Context) error {
	topics, _, err := e.topics(ctx)
	if err != nil {
		return err
	}
	names := slices.Sorted(maps.Keys(topics))
	configs, err := e.configs(ctx, admin.Topic, config.FromTopic, names)
	e.State.Topics = map[string]state.Topic{}
	for _, name := range names {
		t := state.Topic{Resource: state.Resource{Config: configs[name].own}, Partitions: topics[name].partitions}
		if t.Replicas = topics[name].most; t.Replicas != topics[name].fewest {
			t.Replicas = 0
			e.note("the replicas of topic %s are not exported: its partitions have different numbers of them", name)
		}
		e.State.Topics[name] = t
	}
	return err
}

func (e *export) readGroups(ctx context.Context) error {
	groups, err := e.groups(ctx)
	e.Groups = map[string]state.Resource{}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		e.omitBrokenLetters(ctx, name, groups[name].own)
		e.Groups[name] = state.Resource{Config: groups[name].own}
	}
	return err
}

func (e *export) readACLs(ctx context.Context) error {
	rules, err := e.Client.ACLs(ctx)
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil
	}
	e.State.ACLs = map[acl.Rule]state.Place{}
	for _, rule := range rules {
		e.State.ACLs[rule] = state.Place{}
	}
	return err
}

func (e *export) readQuotas(ctx context.Context) (err error) {
	e.State.Quotas, err = e.quotas(ctx)
	return err
}

func (e *export) readSchemas(ctx context.Context) error {
	client, err := e.registry(ctx)
	if noRegistry(err) {
		return nil
	}
	if err == nil {
		e.Schemas, err = schema.Export(ctx, client)
	}
	return err
}

func noRegistry(err error) bool { return errors.Is(err, connect.ErrNoRegistry) }

// omitBrokenLetters leaves a group's dead-letter topic out of the export if that topic does not
// accept dead letters: a new cluster would refuse the whole file. If it is unknown whether it does,
// the key stays.
func (e *export) omitBrokenLetters(ctx context.Context, group string, values map[string]string) {
	name := strings.TrimSpace(values[config.DeadLetterTopicKey])
	if name == "" {
		return
	}
	topics, err := e.configs(ctx, admin.Topic, config.FromTopic, []string{name})
	if err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
		return
	}
	rules, known := e.letterSettings(ctx)
	if !known {
		return
	}
	if err := rules.CheckDeadLetterTopic(name, err == nil, topics[name].own); err != nil {
		delete(values, config.DeadLetterTopicKey)
		e.note("%s of group %s is not exported: %v", config.DeadLetterTopicKey, group, err)
	}
}

// letterSettings returns a configuration with a node's settings for dead-letter topics.
func (e *export) letterSettings(ctx context.Context) (_ *config.Config, known bool) {
	if e.letters != nil {
		return e.letters, true
	}
	nodes, err := e.NodeConfigs(ctx, 1)
	if err != nil {
		return nil, false
	}
	set := map[string]config.Setting{}
	for _, key := range []string{config.DeadLetterPrefixKey, config.DeadLetterAutoCreateKey} {
		if values := nodes[0].Synonyms(key)[key]; len(values) > 0 {
			set[key] = config.Setting{Value: values[0].Value}
		}
	}
	e.letters, err = config.New(set)
	return e.letters, err == nil
}
