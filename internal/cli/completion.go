package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
)

func newCompletion() *cobra.Command {
	return &cobra.Command{
		Use:   "completion bash|zsh|fish|powershell",
		Short: "Print a shell completion script",
		Example: `  source <(chronik completion bash)                                  # this shell
  chronik completion bash > /etc/bash_completion.d/chronik           # every bash
  chronik completion zsh > "${fpath[1]}/_chronik"                    # every zsh
  chronik completion fish > ~/.config/fish/completions/chronik.fish  # every fish`,
		Args:                  cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		ValidArgs:             []string{"bash", "zsh", "fish", "powershell"},
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			root, out := cmd.Root(), cmd.OutOrStdout()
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

// completionPatience is the time limit for completions.
const completionPatience = 2 * time.Second

// completeFrom completes arguments with the names that list returns. If no broker responds, there
// are no completions.
func (c *clientFlags) completeFrom(list func(context.Context, *kadm.Client) []string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(context.Background(), completionPatience)
		defer cancel()
		client, err := c.open()
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		defer client.Close()
		var found []string
		for _, name := range list(ctx, kadm.NewClient(client)) {
			if strings.HasPrefix(name, begun) {
				found = append(found, name)
			}
		}
		return found, cobra.ShellCompDirectiveNoFileComp
	}
}

func (c *clientFlags) completeTopics() cobra.CompletionFunc {
	return c.completeFrom(func(ctx context.Context, admin *kadm.Client) []string {
		topics, err := admin.ListTopics(ctx)
		if err != nil {
			return nil
		}
		return topics.Names()
	})
}

func (c *clientFlags) completeGroups() cobra.CompletionFunc {
	return c.completeFrom(func(ctx context.Context, admin *kadm.Client) []string {
		groups, err := admin.ListGroups(ctx)
		if err != nil {
			return nil
		}
		return groups.Groups()
	})
}

// completeTopicThenFiles completes a topic, then files.
func (c *clientFlags) completeTopicThenFiles() cobra.CompletionFunc {
	topics := c.completeTopics()
	return func(cmd *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveDefault
		}
		return topics(cmd, args, begun)
	}
}

// completeArguments sets the completion of the named subcommands.
func completeArguments(cmd *cobra.Command, complete cobra.CompletionFunc, names ...string) {
	for _, sub := range cmd.Commands() {
		for _, name := range names {
			if sub.Name() == name {
				sub.ValidArgsFunction = complete
			}
		}
	}
}
