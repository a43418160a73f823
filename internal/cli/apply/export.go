package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cli/schema"
	"chronik/internal/cli/state"
	"chronik/internal/node/admin"
)

// sections are the sections of the file, each with the method that reads it from a cluster.
var sections = []struct {
	name string
	read func(*export, context.Context) error
}{
	{"cluster", (*export).readCluster}, {"topics", (*export).readTopics}, {"groups", (*export).readGroups},
	{"acls", (*export).readACLs}, {"quotas", (*export).readQuotas}, {"schemas", (*export).readSchemas},
}

// ExportCommand returns `chronik export`.
func ExportCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Print the cluster's state as a file for apply",
		Long: `Export prints the topics, configurations, ACLs, quotas and schemas as YAML, for
'chronik apply'. It prints no records, offsets, users or secrets. With access
control, it has only the topics and subjects that the user may describe.`,
		Example: `  chronik export > cluster.yaml
  chronik export --only topics,acls`,
		Args: cobra.NoArgs,
	}
	f := addFlags(cmd)
	var only, names []string
	for _, s := range sections {
		names = append(names, s.name)
	}
	cmd.Flags().StringSliceVar(&only, "only", nil, "print only these `SECTIONS`: cluster, topics, groups, acls, quotas, schemas")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if unknown, _ := compare(names, only); len(unknown) > 0 {
			return exit.Usagef("--only %s: want cluster, topics, groups, acls, quotas or schemas", unknown[0])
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
				_, err = cmd.OutOrStdout().Write(text)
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
	letters *config.Config // see letterSettings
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

// omitBrokenLetters removes a group's dead-letter topic if it takes no letters: a new cluster would
// refuse the whole file. In doubt, the key stays.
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
