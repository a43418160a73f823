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
	"chronik/internal/node/api"
)

const (
	topicsHelp = "copy the topics that match these `PATTERNS`, also later ones; only a pattern that begins with _ matches a name that does"
	rateHelp   = "limit the bytes per second of all nodes together, such as 100MB; 0 for no limit"
	dryRunHelp = "check the request and change nothing"
)

func newCreate(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create HOST:PORT[,HOST:PORT...]",
		Short: "Begin to copy topics from another Kafka cluster",
		Long: `Begin to copy topics from another Kafka cluster, which does not change. The link needs the rights READ and
DESCRIBE_CONFIGS on the topics there. It is refused if this cluster has a topic with the name of a selected one.`,
		Example: `  chronik link create kafka:9092
  chronik link create kafka:9093 --source-config client.properties --topics 'orders,payments.*' --rate 100MB`,
		Args: cobra.ExactArgs(1),
	}
	var body api.NewLink
	var dryRun bool
	var set []string
	source, f := addSourceFlags(cmd), cmd.Flags()
	f.StringVar(&body.Name, "name", "kafka", "the name of the link")
	f.StringSliceVar(&body.Topics, "topics", []string{"*"}, topicsHelp)
	f.StringSliceVar(&body.Exclude, "exclude", nil, "leave out the topics that match these `PATTERNS`")
	f.Var((*rate)(&body.BytesPerSecond), "rate", rateHelp)
	f.StringArrayVar(&set, "topic-config", nil, "set `KEY=VALUE` on the new topics, such as remote.storage.enable=true; repeatable")
	f.BoolVar(&dryRun, "dry-run", false, dryRunHelp)
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		values, err := input.KeyValues("--topic-config", set)
		if err != nil {
			return err
		}
		if len(body.Topics) == 0 {
			return exit.Usagef("--topics is empty: want at least one pattern")
		}
		body.Source, body.TopicConfig = config.SplitList(args[0]), map[string]string{}
		for key, value := range values {
			body.TopicConfig[key] = *value
		}
		if body.Login, err = source.login(cmd); err != nil {
			return err
		}
		result, err := send(cmd, c, request{http.MethodPost, "/v1/links", body, dryRun, source.file != ""})
		if err != nil {
			return err
		}
		return c.Print(cmd, result, func(io.Writer) error {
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
		Short: "Change the topics, the rate or the login of a link, or pause it",
		Long:  `Change a link. A topic that is linked goes on following when the link no longer selects it, but can then be deleted.`,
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
	cmd.MarkFlagsOneRequired("source", "topics", "exclude", "unexclude", "rate", "paused", "source-config", "node-config")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		l, err := theLink(cmd, c, args)
		if err != nil {
			return err
		}
		if len(exclude)+len(include) > 0 {
			body.Exclude = new(slices.DeleteFunc(append(l.Exclude, exclude...), func(pattern string) bool { return slices.Contains(include, pattern) }))
		}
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
		Use:     "delete LINK",
		Short:   "Delete a link and its login",
		Long:    `Delete a link and its login. Topics that are open for writing stay. The source does not change.`,
		Example: `  chronik link delete kafka`,
		Args:    cobra.ExactArgs(1),
	}
	var body api.LinkDeletion
	var dryRun bool
	cmd.Flags().BoolVar(&body.Topics, "delete-topics", false, "also delete the link's topics that are not open for writing")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, dryRunHelp)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, err := send(cmd, c, request{method: http.MethodDelete, path: linkPath(args[0]), body: body, dryRun: dryRun}); err != nil {
			return err
		}
		return output.Printf(cmd, "%s link %s\n", did(dryRun, "deleted", "delete"), args[0])
	}
	return cmd
}
