package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
)

// newConfigurationHelp returns the help topic that lists all configuration keys.
func newConfigurationHelp() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "configuration",
		Short: "List all configuration keys of nodes and topics",
	}
	cmd.SetHelpFunc(func(cmd *cobra.Command, _ []string) { writeKeys(cmd.OutOrStdout()) })
	return cmd
}

func writeKeys(w io.Writer) {
	_, _ = fmt.Fprint(w, `Broker keys. Set them with --set KEY=VALUE, in the environment (num.partitions
is CHRONIK_NUM_PARTITIONS), or in a TOML file (num.partitions = 6). In TOML, a
key that is also the prefix of other keys needs quotes: "log.sync" = "interval".
Clients can change keys marked "at run time" on a running node, for one broker
or for all (kafka-configs).

`)
	writeEffective(w, config.BrokerKeys())
	_, _ = fmt.Fprint(w, "Topic keys. Set them when you create a topic or later:\n\n")
	writeEffective(w, config.TopicKeys())
	_, _ = fmt.Fprint(w, "Keys of Apache Kafka that are accepted but have no effect, by reason:\n\n")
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
