package bench

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
)

func newSuiteCommand() *cobra.Command {
	o := SuiteOptions{}
	cmd := &cobra.Command{
		Use:   "suite",
		Short: "Measure one or three new nodes against the limits of the machine",
		Long: `Suite starts a node, or three with --nodes 3, on free ports and measures the
rows of docs/reference/benchmarks.md, each alternating with its reference. It
takes several minutes. Nothing else should run on the machine.

The rows write as fast as the disk allows, so the space that a run needs in
--dir grows with --duration: with the defaults, and Apache Kafka as the peer on
the same disk, up to 30 GB. Suite removes its data at the end, also after SIGINT
or SIGTERM.`,
		Example: "  chronik bench suite\n  chronik bench suite --nodes 3\n" +
			"  chronik bench suite --rounds 1 --only fetch\n" +
			"  chronik bench suite --peer 127.0.0.1:19092 --peer-name 'Apache Kafka'",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			self, err := os.Executable()
			if err != nil {
				return err
			}
			o.Binary, o.Out = self, cmd.OutOrStdout()
			o.Only = slices.DeleteFunc(o.Only, func(text string) bool { return text == "" })
			if err := checkSuite(cmd, o); err != nil {
				return err
			}
			o.Progress = progressOf(cmd)
			return Suite(cmd.Context(), o)
		},
	}
	f := cmd.Flags()
	f.IntVar(&o.Nodes, "nodes", 1, "number of nodes: 1, or 3 for a cluster with acks=all")
	f.StringVar(&o.Dir, "dir", ".", "directory for temporary data")
	f.StringVar(&o.Peer, "peer", "", "also compare with the broker at this `ADDRESS` (three addresses with --nodes 3)")
	f.StringVar(&o.PeerName, "peer-name", "peer", "name of that broker in the output")
	f.IntSliceVar(&o.PeerPids, "peer-pids", nil, "process `IDS` of the peer's brokers, to compare CPU time")
	f.StringVar(&o.PeerTLS, "peer-tls", "", "`ADDRESSES` of the peer's TLS listeners, for the rows with TLS")
	f.StringVar(&o.Certs, "certs", "chronik-certs", "`DIR` of chronik cert; both products use the certificate of node 1")
	f.StringVar(&o.Jars, "kafka-jars", "", "`DIR` with the jars of Apache Kafka, for the row of ProducerPerformance")
	f.BoolVar(&o.Warm, "warm", true, "load the peer until it has compiled its code; false only to try a row")
	f.StringVar(&o.Plot, "plot", "", "write an SVG image of the comparison with --peer to this `FILE`")
	f.IntVar(&o.Rounds, "rounds", 5, "number of rounds per row")
	f.DurationVar(&o.Duration, "duration", 3*time.Second, "duration of each measurement")
	f.DurationVar(&o.Within, "within", 0, "give a row only three rounds if it exceeds its share of this time")
	f.BoolVar(&o.Brief, "brief", false, "only the main rows: those with --peer, 128 connections and bulk "+
		"against the ceiling, 64 partitions, a cold backlog, start and memory")
	f.StringArrayVar(&o.Only, "only", nil, "only rows whose name contains this `TEXT`; repeatable. "+
		"absolutes selects starts, memory, topics and failover, bound the references against --peer")
	return cmd
}

// checkSuite refuses flags that would have no effect, or fail only after minutes of measuring.
func checkSuite(cmd *cobra.Command, o SuiteOptions) error {
	if o.Nodes != 1 && o.Nodes != 3 {
		return exit.Usagef("--nodes %d: want 1 or 3", o.Nodes)
	}
	if o.Jars != "" {
		files, _ := os.ReadDir(o.Jars) // a directory that cannot be read has no jars
		if !slices.ContainsFunc(files, func(f os.DirEntry) bool { return strings.HasSuffix(f.Name(), ".jar") }) {
			return exit.Usagef("--kafka-jars %s: want a directory with jars, such as libs of Apache Kafka", o.Jars)
		}
	}
	for _, name := range []string{"plot", "peer-pids", "peer-tls", "kafka-jars", "peer-name", "warm"} {
		if flag := cmd.Flag(name); o.Peer == "" && flag.Value.String() != flag.DefValue {
			return exit.Usagef("--%s needs --peer, the broker to compare with", name)
		}
	}
	if _, err := os.Stat(filepath.Dir(o.Plot)); o.Plot != "" && err != nil {
		return exit.Usagef("--plot: %w", err)
	}
	unmatched := slices.DeleteFunc(slices.Clone(o.Only), o.hasRow)
	if len(unmatched) == 0 {
		return nil
	}
	const format = "--only %q matches no row; the rows depend on --nodes, --peer and --brief, " +
		"and docs/reference/benchmarks.md has their names"
	if len(unmatched) == len(o.Only) {
		return exit.Usagef(format, strings.Join(unmatched, ", "))
	}
	output.Note(cmd, format, strings.Join(unmatched, ", "))
	return nil
}

// hasRow reports whether a text of Only selects anything.
func (o SuiteOptions) hasRow(text string) bool {
	o.Only = []string{text}
	s, further := &suite{SuiteOptions: &o}, row{name: perSyncName}
	if o.Nodes == 3 {
		further.name = commitsName
	}
	return o.selects(OnlyAbsolutes) || slices.ContainsFunc(s.rows(further), s.measures)
}
