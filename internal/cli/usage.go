package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
)

// helpColumns is the width of the help.
const helpColumns = 80

// tasks group the top-level commands, in the help and in docs/reference/commands.md.
var tasks = []struct{ title, commands string }{
	{"Run nodes", "start dev"},
	{"Topics and records", "topic produce consume search trace"},
	{"Schemas", "schema"},
	{"Cluster state as a file", "apply export"},
	{"Groups and transactions", "group queue txn"},
	{"The cluster", "cluster"},
	{"Diagnosis", "health explain audit log telemetry"},
	{"Security", "user acl cert quota"},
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
	add("Flags", cmd.LocalFlags().FlagUsagesWrapped(helpColumns))
	add("Global Flags", cmd.InheritedFlags().FlagUsagesWrapped(helpColumns))
	add("Additional help topics", topics)
	if commands != "" {
		const more = `Use "%s [command] --help" for more about a command.`
		sections = append(sections, fmt.Sprintf(more, cmd.CommandPath()))
	}
	_, err := io.WriteString(cmd.OutOrStderr(), strings.Join(sections, "\n\n")+"\n")
	return err
}
