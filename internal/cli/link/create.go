package link

import (
	"io"
	"net/http"
	"slices"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

const (
	topicsHelp = "copy the topics that match these `PATTERNS`, also later ones; only a pattern that begins with _ matches a name that does"
	rateHelp   = "limit the bytes per second of all nodes together, such as 100MB; 0 for no limit"
	dryRunHelp = "check the request and change nothing"
)

// linkFlags describe a new link.
type linkFlags struct {
	body   api.NewLink
	set    []string
	source *sourceFlags
}

func addLinkFlags(cmd *cobra.Command) *linkFlags {
	l, f := &linkFlags{source: addSourceFlags(cmd)}, cmd.Flags()
	f.StringVar(&l.body.Name, "name", "kafka", "the name of the link")
	f.StringSliceVar(&l.body.Topics, "topics", []string{"*"}, topicsHelp)
	f.StringSliceVar(&l.body.Exclude, "exclude", nil, "leave out the topics that match these `PATTERNS`")
	f.Var((*rate)(&l.body.BytesPerSecond), "rate", rateHelp)
	f.StringArrayVar(&l.set, "topic-config", nil, "set `KEY=VALUE` on the new topics, such as remote.storage.enable=true; repeatable")
	addScopeFlags(cmd, &l.body.Scope)
	return l
}

func addScopeFlags(cmd *cobra.Command, s *api.LinkScope) {
	f := cmd.Flags()
	f.StringSliceVar(&s.Skip, "skip", nil, "do not copy these `PARTS`: groups, acls, quotas, schemas")
	f.StringSliceVar(&s.Groups, "groups", nil, "copy only the offsets of the groups that match these `PATTERNS`")
	f.StringVar(&s.SchemasTopic, "schemas-topic", "", "the `TOPIC` of the source's schema registry, if not _schemas")
	f.StringVar(&s.SchemaContext, "schema-context", "", "copy the source's schemas into this `CONTEXT`, such as .old, where their IDs are free")
}

// changedScope returns the scope with the flags that were given; nil if none was.
func changedScope(cmd *cobra.Command, s, given api.LinkScope) (changed *api.LinkScope) {
	f := cmd.Flags()
	if f.Changed("skip") {
		s.Skip, changed = given.Skip, &s
	}
	if f.Changed("groups") {
		s.Groups, changed = given.Groups, &s
	}
	if f.Changed("schemas-topic") {
		s.SchemasTopic, changed = given.SchemasTopic, &s
	}
	if f.Changed("schema-context") {
		s.SchemaContext, changed = given.SchemaContext, &s
	}
	return changed
}

func (l *linkFlags) link(cmd *cobra.Command, addresses string) (body api.NewLink, err error) {
	values, err := input.KeyValues(cmd, "topic-config", l.set)
	if err != nil {
		return body, err
	}
	if body = l.body; len(body.Topics) == 0 {
		return body, exit.Usagef("--topics is empty: want at least one pattern")
	}
	body.Source, body.TopicConfig = config.SplitList(addresses), map[string]string{}
	if err := checkAddresses(body.Source); err != nil {
		return body, err
	}
	trim(body.Topics, body.Exclude, body.Scope.Skip, body.Scope.Groups)
	for key, value := range values {
		body.TopicConfig[key] = *value
	}
	body.Login, err = l.source.login(cmd)
	return body, err
}

func noteFindings(cmd *cobra.Command, r *api.LinkResult) {
	for _, f := range r.Findings {
		output.Note(cmd, "%s", findingText(f))
	}
	for _, what := range r.Warnings {
		output.Note(cmd, "warning: %s", output.Printable(what))
	}
}

func newCreate(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create HOST:PORT[,HOST:PORT...]",
		Short: "Begin to copy topics from another Kafka cluster",
		Long: `Begin to copy topics from another Kafka cluster, which does not change. The link
needs READ and DESCRIBE_CONFIGS permission on the topics there. If a topic of
the same name exists here, the link takes it over, or is refused if that topic
has ever had a record.

The link also copies offsets of groups, ACLs, quotas and schemas, and names
those that it has to leave out.`,
		Example: `  chronik link create kafka:9092
  chronik link create kafka:9093 --source-config client.properties \
    --topics 'orders,payments.*' --rate 100MB`,
		Args: cobra.ExactArgs(1),
	}
	var dryRun bool
	flags := addLinkFlags(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, dryRunHelp)
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		body, err := flags.link(cmd, args[0])
		if err != nil {
			return err
		}
		result, err := send(cmd, c, request{http.MethodPost, "/v1/links", body, dryRun, flags.source.file != ""})
		if err != nil {
			return err
		}
		return c.Print(cmd, result, func(io.Writer) error {
			noteFindings(cmd, result.Link)
			verb := map[bool]string{false: "copies", true: "would copy"}[dryRun]
			if topics := result.Link.Topics; len(topics) > 0 {
				return output.Printf(cmd, "link %s %s %s: %s\n", body.Name, verb, output.Counted(len(topics), "topic"), output.SomeOf(topics))
			}
			return output.Printf(cmd, "link %s %s no topic yet: the source has none that matches and that the login may describe\n", body.Name, verb)
		})
	}
	return cmd
}

func newUpdate(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "update [LINK]",
		Short: "Change what a link copies, its rate or its login, or pause it",
		Long: `Change a link. A topic that is linked goes on following when the link no longer
selects it, but can then be deleted.`,
		Example: `  chronik link update --rate 500MB
  chronik link update kafka --source-config client.properties`,
		Args: cobra.MaximumNArgs(1),
	}
	var body api.LinkChange
	var exclude, include []string
	var bytesPerSecond int64
	var paused, dryRun bool
	source, f := addSourceFlags(cmd), cmd.Flags()
	f.StringSliceVar(&body.Source, "source", nil, "other addresses of the same cluster, `HOST:PORT,...`; give the login again")
	f.StringSliceVar(&body.Topics, "topics", nil, topicsHelp)
	f.StringSliceVar(&exclude, "exclude", nil, "also leave out the topics that match these `PATTERNS`")
	f.StringSliceVar(&include, "unexclude", nil, "take back these `PATTERNS` of --exclude")
	f.Var((*rate)(&bytesPerSecond), "rate", rateHelp)
	f.BoolVar(&paused, "paused", false, "stop fetching; --paused=false continues")
	f.BoolVar(&dryRun, "dry-run", false, dryRunHelp)
	var scope api.LinkScope
	addScopeFlags(cmd, &scope)
	cmd.MarkFlagsOneRequired("source", "topics", "exclude", "unexclude", "rate", "paused", "source-config", "node-config",
		"skip", "groups", "schemas-topic", "schema-context")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		trim(body.Source, body.Topics, exclude, include, scope.Skip, scope.Groups)
		if err := checkAddresses(body.Source); err != nil {
			return err
		}
		l, err := theLink(cmd, c, args)
		if err != nil {
			return err
		}
		for _, pattern := range include {
			if !slices.Contains(l.Exclude, pattern) {
				output.Note(cmd, "warning: --unexclude: link %s has no pattern %q; it excludes %q", l.Name, pattern, l.Exclude)
			}
		}
		if len(exclude)+len(include) > 0 {
			body.Exclude = new(slices.DeleteFunc(append(l.Exclude, exclude...), func(pattern string) bool { return slices.Contains(include, pattern) }))
		}
		body.Scope = changedScope(cmd, l.Scope, scope)
		if f.Changed("rate") {
			body.BytesPerSecond = &bytesPerSecond
		}
		if f.Changed("paused") {
			body.Paused = &paused
		}
		if body.Login, err = source.login(cmd); err != nil {
			return err
		}
		result, err := send(cmd, c, request{http.MethodPatch, linkPath(l.Name), body, dryRun, source.file != ""})
		if err != nil {
			return err
		}
		noteFindings(cmd, result.Link)
		for _, problem := range result.Link.Problems {
			output.Note(cmd, "%s", output.Printable(problem))
		}
		return output.Printf(cmd, "%s link %s\n", did(dryRun, "changed", "change"), l.Name)
	}
	return cmd
}

func did(dryRun bool, past, verb string) string {
	if dryRun {
		return "would " + verb
	}
	return past
}

func newDelete(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "delete LINK",
		Short: "Delete a link and its login",
		Long: `Delete a link and its login. Topics that are open for writing stay. The source
does not change. The command accounts for each topic, group and schema of the
source. Without --delete-topics, it is refused while the link has failed to copy
one.`,
		Example: `  chronik link delete kafka`,
		Args:    cobra.ExactArgs(1),
	}
	var body api.LinkDeletion
	var dryRun bool
	cmd.Flags().BoolVar(&body.Topics, "delete-topics", false, "also delete the link's topics that are not open for writing")
	question := input.AddQuestion(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, dryRunHelp)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		r := request{method: http.MethodDelete, path: linkPath(args[0]), body: body, dryRun: dryRun}
		result, err := sendAsking(cmd, c, r, question, func(plan *api.LinkResult) string {
			if len(plan.Topics) == 0 {
				return ""
			}
			return "delete " + output.SomeOf(plan.Topics) + " in this cluster"
		})
		if err != nil {
			return err
		}
		noteFindings(cmd, result.Link)
		out, verb := output.Lines{W: cmd.OutOrStdout(), Err: printAccount(cmd.OutOrStdout(), result.Link.Account)}, did(dryRun, "deleted", "delete")
		for _, topic := range result.Link.Topics {
			out.Printf("%s topic %s", verb, topic)
		}
		out.Printf("%s link %s", verb, args[0])
		return out.Err
	}
	return cmd
}
