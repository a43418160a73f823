package bench

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
)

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
