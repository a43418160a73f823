package cli

import (
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"chronik/internal/testing/clitest"
)

// eachFlag calls f with each flag of each command, where it is defined.
func eachFlag(cmd *cobra.Command, f func(*cobra.Command, *pflag.Flag)) {
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) { f(cmd, flag) })
	for _, sub := range cmd.Commands() {
		eachFlag(sub, f)
	}
}

func TestAllDurationsAndSizesTakeUnits(t *testing.T) {
	size := regexp.MustCompile(`size of|bytes|length of`)
	root, tried := newRoot(), 0
	root.SetErr(io.Discard)
	eachFlag(root, func(cmd *cobra.Command, f *pflag.Flag) {
		number, value := strings.Contains(f.Value.Type(), "int") || f.Value.Type() == "float64" || f.Value.Type() == "RATE", ""
		switch {
		case f.Value.Type() == "duration", number && strings.Contains(f.Usage, "lifetime"):
			value = "2w"
		case number && size.MatchString(f.Usage):
			value = "3MiB"
		default:
			return
		}
		before := f.Value.String()
		if tried++; f.Value.Set(value) != nil || f.Value.String() == before {
			t.Errorf("%s --%s does not take %s", cmd.CommandPath(), f.Name, value)
		}
	})
	if tried < 50 {
		t.Errorf("only %d flags are durations or sizes", tried)
	}
}

func TestNoValueIsReplacedInSilence(t *testing.T) {
	var notes strings.Builder
	root := newRoot()
	root.SetErr(&notes)
	eachFlag(root, func(cmd *cobra.Command, f *pflag.Flag) {
		if _, list := f.Value.(pflag.SliceValue); list || f.Value.Type() == "bool" {
			return
		}
		unit := map[string]string{"duration": "s"}[f.Value.Type()]
		notes.Reset()
		err := cmd.ParseFlags([]string{"--" + f.Name, "1" + unit, "--" + f.Name, "1" + unit, "--" + f.Name, "2" + unit})
		if want := "chronik: --" + f.Name + " is given more than once; only the last value counts\n"; err != nil || notes.String() != want {
			t.Errorf("%s --%s: %v, %q", cmd.CommandPath(), f.Name, err, &notes)
		}
	})
}

func TestFlagsWithoutEffectAreNamed(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, registry := registryNode(t)
		web := httpClientOf(t, workersClient(t, addr)).Addr
		for _, args := range []string{"cluster status", "group list", "schema list"} {
			if _, _, notes := run(t, append(strings.Fields(args), "-b", addr)...); notes != "" {
				t.Errorf("%s needs its broker, but: %s", args, notes)
			}
		}
		runSteps(t, addr, []step{
			{args: "cluster status -b " + deadAddress + " --http " + web, want: "--bootstrap: no effect on this run"},
			{args: "schema list -b " + deadAddress + " --registry " + registry, want: "--bootstrap: no effect on this run"},
			{args: "schema list --user a --registry " + registry, want: "--user: no effect on this run"},
			{stdin: "k:v\n", args: "produce t -k a -K :", want: "--key replaces the keys"},
			{stdin: "v", args: "produce t --whole --max-line-bytes 1KiB", want: "--max-line-bytes: no effect with --whole"},
			{args: "topic create t --if-missing -p 5", want: "--partitions: no effect on t, which exists"},
			{args: "topic alter t --delete-config retension.ms", code: 2, want: "did you mean retention.ms"},
			{args: "topic alter t -c preallocate=true", want: "preallocate is stored, but has no effect"},
			{args: "topic alter t -c segment.ms=1d -c segment.ms=2d", want: "--config segment.ms is given more than once"},
			{args: "topic alter t -c segment.ms=1d --delete-config segment.ms", code: 2, want: "in both"},
			{args: "group config g -c share.auto.offset.reset=latest --delete-config share.auto.offset.reset", code: 2, want: "in both"},
			{args: "topic alter t --replicas 1 --wait --dry-run", code: 1, want: "--wait: no effect with --dry-run"},
			{args: "topic list --tls-key none", want: "--tls-key: no effect without --tls-cert"},
			{args: "cluster elect --all --http " + deadAddress, want: "--http: no effect on this run"},
			{args: "export --only topics --registry http://" + deadAddress, want: "--registry: no effect on this run"},
			{args: "group reset-offsets g --topic t --to 1", want: "t"},
			{args: "consume t -g g --from start -n 1", want: "--from: no effect where the group has committed offsets"},
			{args: "verify --check none --rate 5 --keep", code: 2, want: "--rate, --keep: no effect with --check"},
			{args: "health " + deadAddress + " --config none", code: 1, want: "--config: no effect with an address"},
			{args: "start --data a --set data=b --set num.partitions=x", code: 2, want: "--set data: no effect with --data"},

			{args: "bench commit --compression lz4 --fetch-bytes 4096", code: 2, want: "--compression, --fetch-bytes: no effect on bench commit"},
			{args: "bench transactions --groups 2", code: 2, want: "--groups: no effect"},
			{args: "bench latency --driver raw", code: 2, want: "measures only with --driver=client"},
			{args: "bench produce --driver raw --linger 1ms", code: 2, want: "--linger: no effect with --driver raw"},
			{args: "bench produce --acks 0 --verify", code: 2, want: "--verify: no effect with --acks 0"},
			{args: "bench consume --topic t --record-size 1", code: 2, want: "--record-size: no effect with --topic"},
			{args: "bench ceiling --sendfile --sync", code: 2, want: "no effect with --sendfile"},
			{args: "bench failover -b " + deadAddress, code: 2, want: "--bootstrap: no effect without --kill"},
			{args: "bench scale --only backlog --dirty 5", code: 2, want: "--dirty: no effect with --only backlog"},
			{args: "bench search --only queries --rounds 2", code: 2, want: "--rounds: no effect with --only queries"},
		})
	})
}
