package bench

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"chronik/internal/base/record"
	"chronik/internal/base/units"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
)

// Command returns `chronik bench`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure a Kafka-compatible broker and the limits of the machine",
		Long: `Bench loads any Kafka-compatible broker and prints throughput and latency. It
reads back all acknowledged records.

The driver "client" uses franz-go and measures what applications see. The driver
"raw" sends prebuilt requests, so that the broker is the bottleneck. "ceiling"
and "discard" are references: a minimal replicated log, and a broker that stores
nothing.`,
		Example: `  chronik bench produce --driver raw --connections 128
  chronik bench produce --batch 870 --driver raw --in-flight 5 --connections 1
  chronik bench consume --driver raw --fetch-bytes 4194304
  chronik bench ceiling --connections 128 --sync`,
	}
	for _, w := range loadCommands() {
		cmd.AddCommand(newWorkloadCommand(w))
	}
	cmd.AddCommand(newSuiteCommand(), newCeilingCommand(), newFailoverCommand(),
		newMembersCommand(), newColdStartCommand(), newScaleCommand(), newSearchCommand(), newSchemasCommand())
	for _, measurement := range cmd.Commands() {
		guard(measurement)
	}
	cmd.AddCommand(newDiscardCommand(), newCeilingNodeCommand())
	return cmd
}

// guard makes a measurement check its numbers first, and remove its temporary directories and
// topics when it is interrupted.
func guard(cmd *cobra.Command) {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkNumbers(cmd.Flags()); err != nil {
			return err
		}
		input.NoEffect(cmd, "on a measurement", "timeout")
		defer process.Interruptible(cmd)()
		err := run(cmd, args)
		if cmd.Context().Err() != nil { // err then has a line for each closed connection
			return errors.New("interrupted")
		}
		return err
	}
}

// checkNumbers refuses negative numbers and durations, and zero where nothing would be measured.
func checkNumbers(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		value, kind := f.Value.String(), f.Value.Type()
		if f.Name == "replicas" || kind != "duration" && !strings.HasPrefix(kind, "int") {
			return
		}
		negative, zero := strings.HasPrefix(value, "-"), value == "0" || value == "0s"
		if (negative || zero) && slices.Contains([]string{"duration", "rounds", "count"}, f.Name) {
			err = exit.Usagef("--%s %s: want more than 0", f.Name, value)
		} else if negative {
			err = exit.Usagef("--%s %s: must not be negative", f.Name, value)
		}
	})
	return err
}

func one(run func(context.Context, Options) (*Report, error)) func(context.Context, Options) ([]*Report, error) {
	return func(ctx context.Context, o Options) ([]*Report, error) {
		r, err := run(ctx, o)
		if r == nil {
			return nil, err
		}
		return []*Report{r}, err
	}
}

// outFlags are the output flags of reports.
type outFlags struct {
	json     bool
	jsonFile string
	csvFile  string
}

func addOutFlags(cmd *cobra.Command) *outFlags {
	out := &outFlags{}
	cmd.Flags().BoolVar(&out.json, "json", false, "print JSON, one report per line")
	cmd.Flags().StringVar(&out.jsonFile, "json-file", "", "append reports to `FILE` as JSON")
	cmd.Flags().StringVar(&out.csvFile, "csv-file", "", "append reports to `FILE` as CSV")
	return out
}

func (out *outFlags) write(cmd *cobra.Command, reports []*Report) error {
	if cmd.Context().Err() != nil { // the figures of an interrupted run are not valid
		return nil
	}
	for _, r := range reports {
		print := r.WriteTable
		if out.json {
			print = r.WriteJSON
		}
		err := errors.Join(print(cmd.OutOrStdout()), appendTo(out.jsonFile, r.WriteJSON), appendTo(out.csvFile, r.WriteCSV))
		if err != nil {
			return err
		}
	}
	return nil
}

func appendTo(name string, write func(io.Writer) error) error {
	if name == "" {
		return nil
	}
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

// unlimited is the duration of a workload that ends after a number of records.
const unlimited = 365 * 24 * time.Hour

func newWorkloadCommand(w loadCommand) *cobra.Command {
	use, o := w.use, w.defaults
	var acks, compression string
	var config []string
	cmd := &cobra.Command{Use: use, Short: w.short, Example: w.example, Args: cobra.NoArgs}
	c := connect.AddFlags(cmd)
	out := addOutFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o.Bootstrap = c.Brokers()
		if err := parseWorkload(cmd, &o, acks, compression, config); err != nil {
			return err
		}
		if err := w.check(cmd, &o); err != nil {
			return err
		}
		if use == "consume" && o.Records != 0 && !cmd.Flags().Changed("duration") {
			o.Duration = unlimited
		}
		o.Exists = func() { input.NoEffect(cmd, "on a topic that exists", "partitions", "replicas", "topic-config") }
		if o.Driver == DriverRaw || use == "commit" || use == "metadata" {
			if err := plainOnly(cmd, c); err != nil {
				return err
			}
		}
		var err error
		if o.Security, err = c.Options(cmd.Flags()); err != nil {
			return exit.Usage(err)
		}
		if len(o.Security) > 0 && use == "produce" { // the records are read back with prebuilt requests
			if cmd.Flags().Changed("verify") && o.Verify {
				return exit.Usagef("--verify needs a listener without TLS and authentication")
			}
			o.Verify = false
		}
		o.Progress = progressOf(cmd)
		reports, err := w.run(cmd.Context(), o)
		return errors.Join(c.Explain(err), out.write(cmd, reports))
	}
	f := cmd.Flags()
	f.StringVar(&o.Topic, "topic", "", "topic, created if missing (default a temporary topic)")
	f.Int32Var(&o.Partitions, "partitions", cmp.Or(o.Partitions, 1), "partitions of a new topic")
	f.Int16Var(&o.Replicas, "replicas", -1, "replication factor of a new topic")
	f.StringArrayVar(&config, "topic-config", nil, "set a configuration `KEY=VALUE` of a new topic; repeatable")
	f.BoolVar(&o.KeepTopic, "keep", false, "keep the temporary topic")
	f.StringVar(&o.Driver, "driver", DriverClient, "client (franz-go) or raw (prebuilt requests)")
	f.IntVar(&o.RecordBytes, "record-size", defaultRecordBytes, "size of a record's value in bytes")
	f.IntVar(&o.BatchSize, "batch", cmp.Or(o.BatchSize, 1),
		"records per batch (metadata: topics per request; commit: partitions per request; transactions: records per transaction)")
	f.DurationVar(&o.Linger, "linger", 0, "time that the client waits for more records for a batch")
	f.StringVar(&acks, "acks", "all", "required acknowledgements: 0, 1 or all")
	f.IntVar(&o.Connections, "connections", 1, "number of connections, or of clients")
	f.IntVar(&o.Groups, "groups", 0, "commit: number of groups (default the number of connections)")
	f.IntVar(&o.InFlight, "in-flight", 1, "requests in flight per connection")
	f.StringVar(&compression, "compression", "none", "compression: none, gzip, snappy, lz4 or zstd")
	f.IntVar(&o.Rate, "rate", 0, "total records per second; 0 for no limit (latency: 100)")
	f.Int32Var(&o.FetchBytes, "fetch-bytes", 1<<20, "maximum bytes per partition in a fetch")
	input.WithUnit(f, units.Bytes, "record-size", "fetch-bytes")
	f.Int64Var(&o.Records, "records", 0, "consume: stop after this number of records, "+
		"and after --duration only if that is set; metadata: create at most this number of topics")
	f.DurationVar(&o.Warmup, "warmup", time.Second, "load before measuring")
	f.DurationVar(&o.Duration, "duration", 5*time.Second, "how long to measure")
	f.BoolVar(&o.Verify, "verify", true, "read back all acknowledged records")
	if use == "produce" {
		f.Uint32Var(&o.SchemaID, "schema-id", 0, "begin each value with this schema `ID`, to test validation")
	}
	w.hide(cmd)
	return cmd
}

// progressOf returns where to show progress: standard error if it is a terminal, else nil.
func progressOf(cmd *cobra.Command) io.Writer {
	if output.IsTerminal(cmd.ErrOrStderr()) {
		return cmd.ErrOrStderr()
	}
	return nil
}

// plainOnly returns an error if the flags ask for TLS or authentication, which prebuilt requests do
// not support.
func plainOnly(cmd *cobra.Command, c *connect.Flags) error {
	secured, err := c.Options(cmd.Flags())
	if err == nil && len(secured) > 0 {
		err = errors.New("prebuilt requests support neither TLS nor authentication: " +
			"use a listener without them, or --driver client with produce, consume, latency or transactions")
	}
	if err != nil {
		return exit.Usage(err)
	}
	return nil
}

func parseWorkload(cmd *cobra.Command, o *Options, acks, compression string, config []string) error {
	switch acks {
	case "all", "-1":
		o.Acks = -1
	case "0", "1":
		o.Acks = int16(acks[0] - '0')
	default:
		return exit.Usagef("--acks %q: want 0, 1 or all", acks)
	}
	codec, err := record.ParseCodec(compression)
	if err != nil {
		return exit.Usagef("--compression: %w", err)
	}
	o.Codec = codec
	values, err := input.KeyValues(cmd, "topic-config", config)
	if err != nil {
		return err
	}
	o.TopicConfig = map[string]string{}
	for k, v := range values {
		o.TopicConfig[k] = *v
	}
	if err := o.Check(); err != nil {
		return exit.Usage(err)
	}
	return nil
}

// loadCommand is a command that loads a broker. All have the flags of newWorkloadCommand.
type loadCommand struct {
	use, short, example string
	defaults            Options
	run                 func(context.Context, Options) ([]*Report, error)
	// lacks are the flags that do not apply, and fixed those that have only one value. Others are
	// refused: a figure must not look as if it had been measured with them.
	lacks string
	fixed map[string]string
}

func loadCommands() []loadCommand {
	return []loadCommand{{
		use: "produce", short: "Measure produce throughput and latency",
		example:  "  chronik bench produce --driver raw --connections 128 --duration 10s\n  chronik bench produce --batch 1000 --in-flight 5 --compression lz4",
		defaults: Options{Acks: -1}, run: one(Produce),
		lacks: "fetch-bytes groups records",
	}, {
		use: "consume", short: "Measure consume throughput",
		example:  "  chronik bench consume --driver raw --records 1000000\n  chronik bench consume --topic orders",
		defaults: Options{Acks: -1}, run: one(Consume),
		lacks: "acks groups in-flight linger rate verify",
	}, {
		use: "latency", short: "Measure the latency from a producer to a consumer",
		example:  "  chronik bench latency --rate 200",
		defaults: Options{Acks: -1}, run: one(Latency),
		lacks: "fetch-bytes groups records",
		fixed: map[string]string{"driver": DriverClient, "connections": "1", "in-flight": "1", "verify": "true"},
	}, {
		use: "commit", short: "Measure offset commits",
		example:  "  chronik bench commit --connections 128 --groups 128\n  chronik bench commit --connections 128 --batch 10",
		defaults: Options{Acks: -1}, run: one(Commit),
		lacks: "acks compression fetch-bytes linger rate record-size records",
		fixed: map[string]string{"driver": DriverRaw, "in-flight": "1"},
	}, {
		use: "transactions", short: "Measure transactions from begin to commit",
		example:  "  chronik bench transactions\n  chronik bench transactions --batch 1000 --partitions 16 --connections 8",
		defaults: Options{Acks: -1, BatchSize: 100, Partitions: 4}, run: one(Transactions),
		lacks: "fetch-bytes groups rate records",
		fixed: map[string]string{"driver": DriverClient, "in-flight": "1"},
	}, {
		use: "metadata", short: "Measure the creation of topics, until all brokers know them",
		example:  "  chronik bench metadata\n  chronik bench metadata --batch 50 --records 1000 --warmup 0",
		defaults: Options{Acks: -1}, run: Metadata,
		lacks: "acks compression fetch-bytes groups keep linger rate record-size topic topic-config verify",
		fixed: map[string]string{"driver": DriverClient, "in-flight": "1"},
	}}
}

// hide leaves the flags that change nothing out of the help.
func (w *loadCommand) hide(cmd *cobra.Command) {
	for _, name := range slices.AppendSeq(strings.Fields(w.lacks), maps.Keys(w.fixed)) {
		cmd.Flag(name).Hidden = true
	}
}

// check refuses the flags that would have no effect.
func (w *loadCommand) check(cmd *cobra.Command, o *Options) error {
	for _, name := range slices.Sorted(maps.Keys(w.fixed)) {
		if f := cmd.Flag(name); f.Changed && f.Value.String() != w.fixed[name] {
			return exit.Usagef("--%s %s: bench %s measures only with --%[1]s=%[4]s", name, f.Value, w.use, w.fixed[name])
		}
	}
	err := refuse(cmd, "on bench "+w.use, strings.Fields(w.lacks)...)
	switch {
	case err != nil:
	case w.use == "consume" && o.Topic != "":
		err = refuse(cmd, "with --topic, which is read as it is", "batch", "compression", "record-size")
	case o.Driver == DriverRaw:
		err = refuse(cmd, "with --driver raw", "linger")
	case o.Acks == 0 && o.Verify && w.use == "produce":
		err = refuse(cmd, "with --acks 0", "verify")
	}
	return err
}

// refuse returns an error if the command line has one of the flags; see [input.NoEffect].
func refuse(cmd *cobra.Command, when string, flags ...string) error {
	if given := input.Given(cmd, flags...); given != "" {
		return exit.Usagef("%s: no effect %s", given, when)
	}
	return nil
}
