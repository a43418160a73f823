package search

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// listPatience is how long a node may need for the first portion of all keys.
const listPatience = time.Hour

// getting is a run of `chronik get`.
type getting struct {
	searchFlags
	deleted bool
	print   func(io.Writer, output.Decoded) error
	cut     bool // a printed value was incomplete
}

// GetCommand returns `chronik get`.
func GetCommand() *cobra.Command {
	g := &getting{}
	cmd := &cobra.Command{
		Use:   "get TOPIC [KEY]",
		Short: "Print the current value of a key, or of all keys",
		Long: `Get prints the latest committed record of a key. It looks in all partitions; if
several have the key, the newest timestamp decides. The exit code is 1 if the
key is deleted or does not exist. The topic setting chronik.search=true makes
the lookup fast.

Without a key, get prints the latest record of every key, in no fixed order.`,
		Example: `  chronik get orders 4711
  chronik get orders 00ff --key-decoder hex
  chronik get orders --format json`,
		Args: cobra.RangeArgs(1, 2),
		RunE: g.run,
	}
	g.ClusterFlags = connect.AddClusterFlags(cmd)
	g.format.Add(cmd, "", "line, or a format of consume; by default value, and key-value for all keys")
	cmd.Flags().BoolVar(&g.deleted, "deleted", false, "also print the tombstones of deleted keys")
	cmd.Flags().BoolVar(&g.raw, "raw", false, "print raw bytes instead of decoding with the schema")
	g.decoders.Add(cmd)
	cmd.ValidArgsFunction = g.CompleteTopicThen(cobra.ShellCompDirectiveNoFileComp)
	return cmd
}

func (g *getting) run(cmd *cobra.Command, args []string) (err error) {
	if place, err := api.ParseRecordPlace(args[0]); err == nil {
		return exit.Usagef("get finds records by their keys; `chronik consume %v` prints the one at that offset", place)
	}
	read := g.all
	format := "key-value"
	if len(args) > 1 {
		read = g.one
		format = "value"
	}
	if !cmd.Flags().Changed("format") {
		g.format.Name = format
	}
	if g.print, err = g.printer(cmd); err != nil {
		return err
	}
	if err := read(cmd, args); err != nil {
		return err
	}
	g.format.End()
	if g.cut {
		return errors.New("not every value was printed completely")
	}
	return nil
}

func (g *getting) one(cmd *cobra.Command, args []string) error {
	var v api.LatestView
	query := url.Values{"key": args[1:], "timeout": {g.nodeTimeout()}}
	if err := g.getExact(cmd, topicPath(args[0], "latest", g.decoders.Choice(), query), &v); err != nil {
		return err
	}
	defer noteHints(cmd, v.Hints)
	if len(v.Records) == 0 {
		return errAbsent(args[0], args[1])
	}
	if r := v.Records[0]; v.State == api.KeyDeleted && !g.deleted {
		return fmt.Errorf("key %q is deleted: its latest record, %s/%d@%d, is a tombstone", args[1], r.Topic, r.Partition, r.Offset)
	}
	if err := g.format.Begin(cmd.OutOrStdout()); err != nil {
		return err
	}
	return g.printAll(cmd, v.Records[:1])
}

func errAbsent(topic, key string) error {
	return fmt.Errorf("%s has no committed record with the key %q\n"+
		"Type the whole key as `chronik get %[1]s` prints it; for a binary key, set --key-decoder", topic, key)
}

func (g *getting) all(cmd *cobra.Command, args []string) error {
	path := topicPath(args[0], "latest/export", g.decoders.Choice(), url.Values{"deleted": {strconv.FormatBool(g.deleted)}})
	var body io.ReadCloser
	err := g.findAndAsk(cmd.Context(), func(n connect.Node) (err error) {
		n.Patience = listPatience
		body, err = n.Open(cmd.Context(), path)
		return err
	})
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()
	if err := g.format.Begin(cmd.OutOrStdout()); err != nil {
		return err
	}
	var hints []string
	for lines := json.NewDecoder(body); ; {
		var v api.LatestView
		if err := lines.Decode(&v); err != nil {
			return fmt.Errorf("the list is incomplete: read from the node: %w", err)
		}
		if v.Error != "" {
			return errors.New("the list is incomplete: " + v.Error)
		}
		if err := g.printAll(cmd, v.Records); err != nil {
			return err
		}
		hints = appendNew(hints, v.Hints)
		if !v.More {
			noteHints(cmd, hints)
			return nil
		}
	}
}

func (g *getting) printAll(cmd *cobra.Command, records []api.FoundRecord) error {
	out := bufio.NewWriterSize(output.Raw(cmd.OutOrStdout()), 64<<10)
	g.acceptUndecoded(records)
	for i := range records {
		if err := g.print(out, g.decoded(&records[i])); err != nil {
			return err
		}
	}
	g.cut = noteCut(cmd, records) || g.cut
	return out.Flush()
}

// acceptUndecoded marks the records that lack only their JSON as complete, if --raw is set.
func (s *searchFlags) acceptUndecoded(records []api.FoundRecord) {
	for i := range records {
		if r := &records[i]; s.raw && isUndecoded(r) {
			r.ValueSize = 0
		}
	}
}

// isUndecoded reports whether a record has all bytes of its value, but their JSON was too large.
func isUndecoded(r *api.FoundRecord) bool {
	return r.ValueSize > 0 && r.ValueSize == len(api.Bytes(r.Value, r.ValueBase64))
}
