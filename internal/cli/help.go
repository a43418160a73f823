package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"chronik/internal/base/config"
	"chronik/internal/cli/exit"
)

// helpColumns is the width of the help.
const helpColumns = 80

// tasks group the top-level commands, in the help and in docs/reference/commands.md.
var tasks = []struct{ title, commands string }{
	{"Run nodes", "start dev"},
	{"Topics and records", "topic produce consume get search trace delete-key erase erasures"},
	{"Schemas", "schema"},
	{"Cluster state as a file", "apply export"},
	{"Groups and transactions", "group queue txn"},
	{"The cluster", "cluster recover"},
	{"Diagnosis", "health explain audit log telemetry"},
	{"Security", "user acl role cert quota"},
	{"The bucket", "tier backup restore region table"},
	{"Migration", "link"},
	{"Tests and measurements", "verify bench"},
	{"Other commands", "version completion help"},
}

// printUsage prints the usage of a command, with wrapped descriptions of flags.
func printUsage(cmd *cobra.Command) error {
	var lines, commands, topics string
	if cmd.Runnable() {
		lines = "  " + cmd.UseLine() + "\n"
	}
	rows := map[string]string{}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() || sub.Name() == "help" {
			rows[sub.Name()] = fmt.Sprintf("  %-*s %s\n", sub.NamePadding(), sub.Name(), sub.Short)
			commands += rows[sub.Name()]
		} else if sub.IsAdditionalHelpTopicCommand() {
			topics += fmt.Sprintf("  %-*s %s\n", sub.CommandPathPadding(), sub.CommandPath(), sub.Short)
		}
	}
	if commands != "" {
		lines += "  " + cmd.CommandPath() + " [command]"
	}
	var sections []string
	add := func(title, body string) {
		if body = strings.TrimRight(body, " \n"); body != "" {
			sections = append(sections, title+":\n"+body)
		}
	}
	add("Usage", lines)
	if len(cmd.Aliases) > 0 {
		add("Aliases", "  "+cmd.NameAndAliases())
	}
	add("Examples", cmd.Example)
	if cmd.HasParent() {
		add("Available Commands", commands)
	} else {
		for _, task := range tasks {
			var body string
			for name := range strings.FieldsSeq(task.commands) {
				body += rows[name]
			}
			add(task.title, body)
		}
	}
	add("Flags", flagUsages(cmd.LocalFlags()))
	add("Global Flags", flagUsages(cmd.InheritedFlags()))
	add("Additional help topics", topics)
	if commands != "" {
		const more = `Use "%s [command] --help" for more about a command.`
		sections = append(sections, fmt.Sprintf(more, cmd.CommandPath()))
	}
	_, err := io.WriteString(cmd.OutOrStderr(), strings.Join(sections, "\n\n")+"\n")
	return err
}

func newMan() *cobra.Command {
	return &cobra.Command{
		Use:     "man DIR",
		Short:   "Write a manual page for each command",
		Example: "  chronik man /usr/local/share/man/man1",
		Hidden:  true,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			named, _, _ := cmd.Root().Find(args)
			if _, err := os.Stat(args[0]); err != nil && named.HasParent() && !named.Hidden {
				return exit.Usagef("man writes all manual pages to a directory: "+
					"read about a command with 'chronik help %s', or name the directory ./%[1]s", args[0])
			}
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			return writeManPages(args[0], cmd.Root())
		},
	}
}

// writeManPages writes the pages of a command and of all commands below it. The generator of cobra
// would link a Markdown parser, which every start of a node would initialize.
func writeManPages(dir string, cmd *cobra.Command) error {
	var related []string
	if cmd.HasParent() {
		related = append(related, manName(cmd.Parent())+"(1)")
	}
	for _, sub := range cmd.Commands() {
		if !sub.IsAvailableCommand() {
			continue
		}
		related = append(related, manName(sub)+"(1)")
		if err := writeManPages(dir, sub); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(dir, manName(cmd)+".1"), []byte(manPage(cmd, related)), 0o644)
}

func manName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// manPage returns the help of a command in the format of man(7). The page has no date, so that
// packages are reproducible.
func manPage(cmd *cobra.Command, related []string) string {
	cmd.InitDefaultHelpFlag()
	page := fmt.Sprintf(".TH %s 1 \"\" \"chronik %s\" chronik\n.nh\n.ad l\n", strings.ToUpper(manName(cmd)), Version)
	page += fmt.Sprintf(".SH NAME\n%s \\- %s\n", manName(cmd), roff(cmd.Short))
	for _, section := range [][2]string{
		{"SYNOPSIS", cmd.UseLine()},
		{"DESCRIPTION", cmp.Or(cmd.Long, cmd.Short)},
		{"OPTIONS", flagUsages(cmd.LocalFlags())},
		{"GLOBAL OPTIONS", flagUsages(cmd.InheritedFlags())},
		{"EXAMPLES", cmd.Example},
	} {
		if body := strings.TrimRight(section[1], "\n"); body != "" {
			page += fmt.Sprintf(".SH %s\n.nf\n%s\n.fi\n", section[0], roff(body)) // keep the line breaks of the help text
		}
	}
	return page + ".SH SEE ALSO\n" + roff(strings.Join(related, ", ")) + "\n"
}

// roff escapes text so that it is shown as it is, and can be copied into a shell.
func roff(text string) string {
	escapes := strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "\n.", "\n\\&.")
	return escapes.Replace("\n" + text)[1:]
}

// newConfigurationHelp returns the help topic that lists all configuration keys.
func newConfigurationHelp() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "configuration",
		Short: "List all broker and topic settings",
	}
	cmd.SetHelpFunc(func(cmd *cobra.Command, _ []string) { writeKeys(cmd.OutOrStdout()) })
	return cmd
}

func writeKeys(w io.Writer) {
	_, _ = fmt.Fprint(w, `Broker settings. Set them with --set KEY=VALUE, in the environment
(num.partitions is CHRONIK_NUM_PARTITIONS), or in a TOML file (num.partitions =
6). In TOML, a name that is also a prefix of other names needs quotes:
"log.sync" = "interval". You can change settings marked "at run time" on a
running node, for one broker or for all (kafka-configs).

`)
	writeEffective(w, config.BrokerKeys())
	_, _ = fmt.Fprint(w, "Topic settings. Set them when you create a topic or later:\n\n")
	writeEffective(w, config.TopicKeys())
	_, _ = fmt.Fprint(w, "Kafka settings that are accepted but have no effect, by reason:\n\n")
	for _, g := range withoutEffect() {
		_, _ = fmt.Fprintf(w, "%s%s\n", wrap(g.why+":", "  "), wrap(strings.Join(g.names, " "), "      "))
	}
}

// noEffect groups keys that have no effect for the same reason.
type noEffect struct {
	why   string
	names []string
}

// withoutEffect returns the keys without effect, by reason.
func withoutEffect() []noEffect {
	var groups []noEffect
	for _, k := range slices.Concat(config.BrokerKeys(), config.TopicKeys(), config.GroupKeys(), config.ClientMetricsKeys()) {
		if k.NoEffect == "" {
			continue
		}
		i := slices.IndexFunc(groups, func(g noEffect) bool { return g.why == k.NoEffect })
		if i < 0 {
			i = len(groups)
			groups = append(groups, noEffect{why: k.NoEffect})
		}
		if !slices.Contains(groups[i].names, k.Name) {
			groups[i].names = append(groups[i].names, k.Name)
		}
	}
	return groups
}

// writeEffective describes the keys that have an effect.
func writeEffective(w io.Writer, keys []config.Key) {
	for _, k := range keys {
		if k.NoEffect == "" {
			writeKey(w, &k)
		}
	}
}

func writeKey(w io.Writer, k *config.Key) {
	about := []string{k.Type.String()}
	if k.Valid != "" {
		about = append(about, k.Valid)
	}
	if k.Default != "" {
		about = append(about, "default "+k.Default)
	}
	if k.Flag != "" {
		about = append(about, "--"+k.Flag)
	}
	if k.Dynamic {
		about = append(about, "at run time")
	}
	details := "(" + strings.Join(about, "; ") + ")"
	head := "  " + k.Name + "  " + details + "\n"
	if len(head)-1 > helpColumns {
		head = "  " + k.Name + "\n" + wrap(details, "      ")
	}
	_, _ = fmt.Fprintf(w, "%s%s\n", head, wrap(k.Doc, "      "))
}

// wrap breaks text into indented lines that fit the help.
func wrap(text, indent string) string {
	var out strings.Builder
	line := indent
	for word := range strings.FieldsSeq(text) {
		if len(line)+1+len(word) > helpColumns && line != indent {
			out.WriteString(line + "\n")
			line = indent
		}
		if line != indent {
			line += " "
		}
		line += word
	}
	return out.String() + line + "\n"
}

// flagUsages shows a switch by its name alone, and keeps the columns.
func flagUsages(flags *pflag.FlagSet) string {
	const values = "[=true|false]"
	return strings.ReplaceAll(flags.FlagUsagesWrapped(helpColumns), values, strings.Repeat(" ", len(values)))
}
