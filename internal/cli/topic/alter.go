package topic

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/textfile"
	"chronik/internal/cli/cluster"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas/protobuf"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/retention"
	"chronik/internal/views/table/schema"
)

const alterableText = "%s can be altered; nothing was changed\n"

const alterHelp = `Alter changes a topic's settings, partition count or replication factor.
Durations and sizes may have units, such as 7d or 1GiB. If the change deletes
records, alter says how many, and on a terminal asks for confirmation. It also
says what happens to a column of the topic's table whose type changes.`

const alterExample = `  chronik topic alter orders --config retention.ms=7d \
    --config max.message.bytes=2MB
  chronik topic alter orders --delete-config retention.ms
  chronik topic alter orders --config chronik.table.value=avro \
    --config chronik.table.schema=@order.avsc
  chronik topic alter orders --partitions 12
  chronik topic alter orders --replicas 3 --dry-run
  chronik topic alter orders --replicas 3 --wait`

func newAlter(c *connect.Flags) *cobra.Command {
	var partitions, replicas int
	var dryRun, wait bool
	var question input.Question
	var set, unset []string
	cmd := &cobra.Command{
		Use:     "alter NAME",
		Short:   "Change a topic's configuration or add partitions",
		Long:    alterHelp,
		Example: alterExample,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			alter, err := configValues(cmd, set)
			if err == nil {
				err = input.Removals(alter, unset, config.CheckTopicKey)
			}
			if err != nil {
				return err
			}
			if err := checkAlterFlags(cmd, len(alter), partitions, replicas, wait); err != nil {
				return err
			}
			nodes := &connect.ClusterFlags{Flags: c}
			change := func(out io.Writer, dryRun bool) error {
				return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
					return alterTopic(ctx, out, a.Dry(dryRun), names[0], alter, partitions)
				})
			}
			noteColumns(cmd, nodes, names[0], alter)
			if err := showLoss(cmd, c, names[0], alter, dryRun, question); err != nil {
				return err
			}
			if err := noteMovedKeys(cmd, c, names[0], partitions); err != nil {
				return err
			}
			if replicas != 0 {
				// Removing replicas cannot be undone, so check the other changes first. New
				// partitions may be refused only because the topic still has too many replicas.
				if err := change(io.Discard, true); err != nil && !errors.Is(err, kerr.InvalidReplicationFactor) {
					return err
				}
				if err := resize(cmd, nodes, names[0], replicas, alter, dryRun); err != nil {
					return err
				}
				if dryRun {
					return output.Printf(cmd, alterableText, names[0])
				}
			}
			if err := change(cmd.OutOrStdout(), dryRun); err != nil || !wait {
				return err
			}
			return cluster.AwaitResize(cmd, nodes, names[0], func(p kadm.PartitionDetail) bool {
				// If partitions were added too, accept any count: the new ones were not moved.
				return len(p.Replicas) == replicas || partitions != 0
			})
		},
	}
	f := cmd.Flags()
	f.IntVarP(&partitions, "partitions", "p", 0, "new number of partitions, higher than before")
	f.IntVar(&replicas, "replicas", 0, "new replication factor; 'chronik cluster rebalance' shows the progress")
	f.BoolVar(&dryRun, "dry-run", false, "check the change, print what it deletes and moves, and change nothing")
	question = input.AddQuestion(cmd)
	f.BoolVar(&wait, "wait", false, "with --replicas, print the progress and return once all replicas are in sync")
	connect.LimitWait(cmd, &wait)
	f.StringArrayVarP(&set, "config", "c", nil, "topic setting, as `KEY=VALUE` or KEY=@FILE; repeatable")
	f.StringArrayVar(&unset, "delete-config", nil, "reset `KEY` to its default; repeatable")
	return output.AddReport(cmd)
}

func checkAlterFlags(cmd *cobra.Command, settings, partitions, replicas int, wait bool) error {
	for flag, n := range map[string]int{"partitions": partitions, "replicas": replicas} {
		if cmd.Flags().Changed(flag) && n < 1 {
			return exit.Usagef("--%s %d: want at least 1", flag, n)
		}
	}
	if settings == 0 && partitions == 0 && replicas == 0 {
		return exit.Usagef("nothing to change: set --config, --delete-config, --partitions or --replicas")
	}
	if wait && replicas == 0 {
		return exit.Usagef("--wait is only for --replicas")
	}
	return nil
}

// showLoss prints what a change deletes, and asks a user at a terminal whether that is meant.
func showLoss(cmd *cobra.Command, c *connect.Flags, topic string, values map[string]*string, dryRun bool, question input.Question) error {
	var loss *api.Loss
	err := c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		loss = retention.Preview(ctx, a, topic, values, time.Now())
		if v, ok := values[config.DeadLetterEnableKey]; ok && (v == nil || strings.EqualFold(strings.TrimSpace(*v), "false")) {
			if note := connect.LetterNotes(ctx, a)[topic]; note != "" {
				output.Note(cmd, "%s: %s", topic, note)
			}
		}
		return nil
	})
	if err != nil || loss == nil {
		return err
	}
	output.Report(cmd, "loss", loss)
	out := output.Lines{W: cmd.ErrOrStderr()} // scripts read the output of a real run
	if dryRun {
		out.W = cmd.OutOrStdout()
	}
	for _, reason := range loss.Reasons {
		out.Printf("%s", reason)
	}
	out.Printf("this %s", loss.Amount(human.Size))
	if dryRun || !loss.Deletes() {
		return nil
	}
	return question.Ask("alter " + topic)
}

func alterTopic(ctx context.Context, out io.Writer, a admin.Client, topic string, values map[string]*string, partitions int) error {
	if len(values) > 0 {
		if err := admin.First(a.AlterConfigs(ctx, admin.Setting(admin.Topic, topic, values))); err != nil {
			return fmt.Errorf("alter %s: %w", topic, err)
		}
	}
	if partitions > 0 {
		if err := admin.First(a.AddPartitions(ctx, admin.Growth{Topic: topic, Count: int32(partitions)})); err != nil {
			return fmt.Errorf("add partitions to %s: %w", topic, err)
		}
	}
	said := "altered %s\n"
	if a.DryRun {
		said = alterableText
	}
	_, err := fmt.Fprintf(out, said, topic)
	return err
}

// configValues parses KEY=VALUE arguments. KEY=@FILE stands for the content of a file.
func configValues(cmd *cobra.Command, args []string) (map[string]*string, error) {
	values, err := input.KeyValues(cmd, "config", args)
	if err != nil {
		return nil, err
	}
	for key, value := range values {
		if k := config.TopicKey(key); k != nil && k.NoEffect != "" {
			output.Note(cmd, "%s is stored, but has no effect: %s", key, k.NoEffect)
		}
		name, ok := strings.CutPrefix(*value, "@")
		if !ok {
			continue
		}
		if *value, err = configFile(name); err != nil {
			return nil, fmt.Errorf("--config %s: %w", key, err)
		}
	}
	noteTimes(cmd, values["chronik.table.schema"])
	return values, nil
}

// noteTimes warns of declared fields that would shut Spark out of the topic's table for good.
func noteTimes(cmd *cobra.Command, declared *string) {
	if declared == nil {
		return
	}
	fields, _ := schema.ParseTypes(*declared) // an Avro or Protobuf schema declares none
	if times := schema.Times(fields); times != nil {
		output.Note(cmd, "Spark cannot read a table with a column of the type time (%s); for Spark, declare it as string",
			strings.Join(times, ", "))
	}
}

// configFile returns a file as the value of a key: base64 if it is not text, and a descriptor set
// for a .proto file that imports others.
func configFile(name string) (string, error) {
	content, err := readText(name)
	if err != nil {
		return "", err
	}
	text := string(content)
	if !utf8.Valid(content) || strings.ContainsFunc(text, func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }) {
		return base64.StdEncoding.EncodeToString(content), nil
	}
	if filepath.Ext(name) != ".proto" {
		return text, nil
	}
	return protobuf.Bundle(text, func(path string) (io.ReadCloser, error) {
		content, err := readText(filepath.Join(filepath.Dir(name), path))
		if err != nil {
			content, err = readText(path)
		}
		return io.NopCloser(bytes.NewReader(content)), err
	})
}

// readText returns the content of a text file in UTF-8, or a binary Protobuf descriptor set
// unchanged. A descriptor set is recognized by its first byte, the tag of its first field.
func readText(name string) ([]byte, error) {
	content, err := os.ReadFile(name)
	if err == nil && !bytes.HasPrefix(content, []byte{'\n'}) {
		content, err = textfile.Decode(content)
	}
	return content, err
}

// shortConfig returns the value of a key on one line. Long values such as schemas are shortened;
// --json shows them in full.
func shortConfig(value string) string {
	return human.Abridged(strings.Join(strings.Fields(value), " "), 200)
}

// resize changes the replication factor. It first warns if min.insync.replicas does not suit the
// new one, unless the command changes that key too.
func resize(cmd *cobra.Command, c *connect.ClusterFlags, topic string, replicas int, values map[string]*string, dryRun bool) error {
	if _, changed := values[metadata.MinInsyncReplicasKey]; !changed {
		err := c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
			warning, err := a.ResizeWarning(ctx, topic, replicas)
			if warning != "" {
				output.Note(cmd, "%s", warning)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return cluster.Resize(cmd, c, topic, replicas, dryRun)
}
