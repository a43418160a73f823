package link

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/login"
	"chronik/internal/base/units"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

const (
	topicsHelp = "copy the topics that match these `PATTERNS`, also later ones; names that begin with _ need a pattern that begins with _"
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
	f.StringVar(&s.SchemaContext, "schema-context", "", "copy the source's schemas into this `CONTEXT`, such as .old, if their IDs are already used here")
}

// changedScope returns the link's scope, updated with the flags that were given; nil if no such
// flag was given.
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
		output.Note(cmd, "warning: %s", what)
	}
}

func newCreate(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create HOST:PORT[,HOST:PORT...]",
		Short: "Start mirroring topics from another Kafka cluster",
		Long: `Start mirroring topics from another Kafka cluster. The source is not modified.
The link needs READ and DESCRIBE_CONFIGS permission on the source topics. A
local topic with the same name is replaced if it has never held a record;
otherwise the command fails.

The link also copies consumer offsets, ACLs, quotas and schemas, and reports any
that it has to skip.`,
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
				return output.Printf(cmd, "link %s %s %s: %s\n", body.Name, verb, human.Count(len(topics), "topic"), human.List(topics, 5))
			}
			return output.Printf(cmd, "link %s %s no topic yet: the source has none that matches and that the login may describe\n", body.Name, verb)
		})
	}
	return cmd
}

func newUpdate(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "update [LINK]",
		Short: "Change a link's topics, throttle or credentials, or pause it",
		Long: `Change a link. Excluding a topic that is already linked does not stop it from
being copied, but allows you to delete the topic here.`,
		Example: `  chronik link update --rate 500MB
  chronik link update kafka --source-config client.properties`,
		Args: cobra.MaximumNArgs(1),
	}
	var body api.LinkChange
	var exclude, include []string
	var bytesPerSecond int64
	var paused, dryRun bool
	source, f := addSourceFlags(cmd), cmd.Flags()
	f.StringSliceVar(&body.Source, "source", nil, "new addresses of the same source cluster, `HOST:PORT,...`; also repeat --source-config or --node-config")
	f.StringSliceVar(&body.Topics, "topics", nil, topicsHelp)
	f.StringSliceVar(&exclude, "exclude", nil, "also leave out the topics that match these `PATTERNS`")
	f.StringSliceVar(&include, "unexclude", nil, "stop excluding these `PATTERNS`, which an earlier --exclude added")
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
			output.Note(cmd, "%s", problem)
		}
		return output.Printf(cmd, "%s link %s\n", output.Did(dryRun, "changed", "change"), l.Name)
	}
	return cmd
}

func newDelete(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "delete LINK",
		Short: "Delete a link and its credentials",
		Long: `Delete a link and its credentials. Topics that are open for writing stay. The
source does not change. The command lists each topic, group and schema of the
source as copied, left out or failed. If any has failed, deleting the link
requires --delete-topics.`,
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
			return "delete " + human.List(plan.Topics, 5) + " in this cluster"
		})
		if err != nil {
			return err
		}
		noteFindings(cmd, result.Link)
		output.Report(cmd, "link", result.Link)
		out := output.Lines{W: cmd.OutOrStdout(), Err: printAccount(cmd.OutOrStdout(), result.Link.Account)}
		verb := output.Did(dryRun, "deleted", "delete")
		for _, topic := range result.Link.Topics {
			out.Printf("%s topic %s", verb, topic)
		}
		out.Printf("%s link %s", verb, args[0])
		return out.Err
	}
	return output.AddReport(cmd)
}

// sourceFlags say how the nodes log in at the source.
type sourceFlags struct {
	file    string
	onNodes bool
}

func addSourceFlags(cmd *cobra.Command) *sourceFlags {
	s := &sourceFlags{}
	cmd.Flags().StringVar(&s.file, "source-config", "",
		"log in at the source with the Kafka client properties in this `FILE`; the file, its truststore and its keystore are copied to the nodes")
	cmd.Flags().BoolVar(&s.onNodes, "node-config", false,
		"log in with the file links/NAME.properties in each node's data directory; it may refer to local files and use the node's AWS credentials")
	cmd.MarkFlagsMutuallyExclusive("source-config", "node-config")
	return s
}

// login returns the login at the source that the flags describe; nil if no flag was given.
func (s *sourceFlags) login(cmd *cobra.Command) (*api.LinkLogin, error) {
	if s.onNodes {
		return &api.LinkLogin{OnNodes: true}, nil
	}
	if s.file == "" {
		return nil, nil
	}
	text, err := os.ReadFile(s.file)
	if err != nil {
		return nil, exit.Usagef("--source-config: %v", err)
	}
	p, err := login.Read(text)
	if err == nil {
		err = p.CheckProtocol()
	}
	if err == nil {
		p, err = login.Inline(p, os.ReadFile)
	}
	var settings *login.Settings
	if err == nil {
		settings, err = login.Parse(p)
	}
	if err == nil {
		err = login.InlineKerberos(p, settings)
	}
	if err != nil {
		return nil, exit.Usagef("--source-config %s: %v", s.file, err)
	}
	if settings.UsesKerberos() && settings.Kerberos.Keytab == "" {
		output.Note(cmd, "--source-config %s: the link cannot log in once the cached ticket has expired; for longer, use a keytab", s.file)
	}
	for _, name := range settings.Ignored {
		delete(p, name)
	}
	if len(settings.Ignored) > 0 {
		output.Note(cmd, "--source-config %s: ignored: %s", s.file, strings.Join(settings.Ignored, ", "))
	}
	return &api.LinkLogin{Properties: p}, nil
}

// checkAddresses validates the source's addresses. Its error does not quote an address, which may
// contain a password.
func checkAddresses(addresses []string) error {
	for _, address := range addresses {
		if host, _, err := config.SplitHostPort(address); err != nil || host == "" || strings.ContainsAny(address, "/@") {
			return exit.Usagef("an address of the source is not HOST:PORT, such as kafka:9092; for TLS or SASL, give --source-config")
		}
	}
	return nil
}

// trim removes the blanks that follow the commas of lists.
func trim(lists ...[]string) {
	for _, list := range lists {
		for i := range list {
			list[i] = strings.TrimSpace(list[i])
		}
	}
}

// rate is a flag with a number of bytes per second.
type rate int64

func (r *rate) Type() string { return "RATE" }

func (r *rate) String() string { return strconv.FormatInt(int64(*r), 10) }

func (r *rate) Set(text string) error {
	plain, err := units.BytesPerSecond.Plain(strings.TrimSuffix(text, "/s"))
	n, notNumber := strconv.ParseFloat(plain, 64)
	if err != nil || notNumber != nil || !(n == 0 || n >= 1 && n < math.MaxInt64) {
		return errors.New("want bytes per second, such as 100MB or 1GiB, or 0 for no limit")
	}
	*r = rate(n)
	return nil
}

// topicsShown is the number of topics in the table of a check; --json has all.
const topicsShown = 20

func newCheck(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check HOST:PORT[,HOST:PORT...]",
		Short: "Check whether another Kafka cluster can be migrated here",
		Long: `Show what a link with these flags would copy, how much disk and time it needs,
and what it would leave out. A node reads the source's metadata and a sample of
up to 128 MiB. Neither cluster changes. The exit code is 1 if the check finds an
error.`,
		Example: `  chronik link check kafka:9092
  chronik link check kafka:9093 --source-config client.properties \
    --topics 'orders,payments.*' --rate 100MB`,
		Args: cobra.ExactArgs(1),
	}
	flags := addLinkFlags(cmd)
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		body, err := flags.link(cmd, args[0])
		if err != nil {
			return err
		}
		result, err := send(cmd, c, request{method: http.MethodPost, path: "/v1/link-check", body: body, secret: flags.source.file != ""})
		if err != nil {
			return err
		}
		err = c.Print(cmd, result.Check, func(w io.Writer) error { return printCheck(w, result.Check) })
		if err == nil && !result.Check.Possible {
			return exit.With(exit.Failure, nil)
		}
		return err
	}
	return cmd
}

func printCheck(w io.Writer, r *api.LinkCheck) error {
	p := &output.Lines{W: w}
	source := fmt.Sprintf("cluster %s, %s", r.Cluster, human.Count(r.Brokers, "broker"))
	if r.Version != "" {
		source += ", requests of Kafka " + r.Version
	}
	p.Printf("source   %s", source)
	partitions := 0
	for _, t := range r.Topics {
		partitions += t.Partitions
	}
	p.Printf("topics   %d, with %s and %s", len(r.Topics), human.Count(partitions, "partition"), human.Size(r.Bytes))
	disk := fmt.Sprintf("%s for %s", human.Size(r.DiskBytes), human.Count(r.Replicas, "replica"))
	if r.FreeBytes >= 0 {
		disk += ", of " + human.Size(r.FreeBytes) + " free"
	}
	if r.BucketBytes > 0 {
		disk += "; " + human.Size(r.BucketBytes) + " in the bucket"
	}
	p.Printf("disk     %s", disk)
	switch {
	case r.Seconds < 0:
		p.Printf("time     unknown")
	case r.Bytes > 0:
		p.Printf("time     about %s at %s/s, while the topics grow by %s/s",
			output.Duration(time.Duration(min(r.Seconds, 1<<32))*time.Second), human.Size(r.BytesPerSecond), human.Size(r.Growth))
	}
	var parts []string
	for i, n := range []int{r.Groups, r.Rules, r.Quotas, r.Subjects} {
		if n >= 0 {
			parts = append(parts, human.Count(n, []string{"group", "ACL", "quota", "subject"}[i]))
		}
	}
	if parts != nil {
		p.Printf("also     %s", strings.Join(parts, ", "))
	}
	printTopics(p, r.Topics)
	p.Printf("")
	for _, f := range r.Findings {
		p.Printf("%s", findingText(f))
	}
	if r.Possible {
		p.Printf("the source can move: run `chronik link create` with the same arguments")
	} else {
		p.Printf("the source cannot move like this: see the errors")
	}
	return p.Err
}

func findingText(f api.LinkFinding) string {
	return output.Printable(f.Severity + ": " + f.About + ": " + f.Text)
}

// printTopics prints the largest topics.
func printTopics(p *output.Lines, topics []api.CheckedTopic) {
	if len(topics) == 0 {
		return
	}
	var rows [][]string
	largest := slices.SortedStableFunc(slices.Values(topics), func(a, b api.CheckedTopic) int { return cmp.Compare(b.Bytes, a.Bytes) })
	for _, t := range largest[:min(topicsShown, len(topics))] {
		size := human.Size(t.Bytes)
		if t.Estimated {
			size = "about " + size
		}
		rows = append(rows, output.Row(t.Name, t.Partitions, t.Offsets, size, t.Policy))
	}
	p.Printf("")
	if p.Table([]string{"TOPIC", "PARTITIONS", "OFFSETS", "SIZE", "CLEANUP"}, rows); len(topics) > topicsShown {
		p.Printf("and %d smaller ones; --json lists all", len(topics)-topicsShown)
	}
}
