package verify

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/units"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
)

const verifyHelp = `Verify tests whether a cluster loses data when nodes fail. It writes
numbered records with acks=all at a fixed rate, runs your fault command
repeatedly, reads the topic back, and accounts for each acknowledged record. It
works with any Kafka-compatible cluster.

The exit code is 0 only if no acknowledged record is lost, duplicated, out of
order or changed, each record has a known result, and all fault commands
succeeded.

The fault command runs in a shell, with the number of the run in $ROUND. It
should restart any node that it stops. It has no terminal, and fails if it is
still running when the --recovery timeout expires. If --duration is too short
for --every, the command runs once, halfway through. Ctrl-C stops producing
early, and starts the check.

A journal contains all acknowledgements. With --check, the command only reads
the topic of a journal again, for example after a long outage.`

type verifyFlags struct {
	Options
	duration time.Duration
	faults   Faults
	config   []string
	journal  string
	check    string
	keep     bool
}

// Command returns `chronik verify`.
func Command() *cobra.Command {
	v := &verifyFlags{}
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Test that a cluster keeps acknowledged records under faults",
		Long:  verifyHelp,
		Example: `  chronik verify -b a:9092,b:9092,c:9092 --duration 10m \
    --fault 'ssh node$((ROUND % 3 + 1)) sudo systemctl kill -s KILL chronik' \
    --every 30s
  chronik verify --duration 1h --rate 2000 --journal acks.txt
  chronik verify --check acks.txt`,
		Args: cobra.NoArgs,
	}
	c := connect.AddFlags(cmd)
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		v.Open = c.Open
		if v.check != "" {
			input.NoEffect(cmd, "with --check", "topic", "partitions", "replicas", "topic-config", "rate", "record-size",
				"duration", "fault", "every", "journal", "keep")
			return v.checkJournal(cmd, c)
		}
		return v.run(cmd, c)
	}
	f := cmd.Flags()
	f.StringVar(&v.Topic, "topic", "", "topic, created if missing (default a temporary topic, which is kept if something is wrong)")
	f.Int32Var(&v.Partitions, "partitions", 6, "partitions of a new topic")
	f.Int16Var(&v.Replicas, "replicas", -1, "replication factor of a new topic; -1 for the cluster's default")
	f.StringArrayVar(&v.config, "topic-config", nil, "setting for a new topic, as `KEY=VALUE`; repeatable")
	f.IntVar(&v.Rate, "rate", 500, "records per second")
	f.IntVar(&v.ValueBytes, "record-size", 256, "size of a record's value in bytes")
	input.WithUnit(f, units.Bytes, "record-size")
	f.DurationVar(&v.duration, "duration", time.Minute, "how long to write; 0 to write until Ctrl-C")
	f.StringVar(&v.faults.Command, "fault", "", "shell `COMMAND` that injects a fault")
	f.DurationVar(&v.faults.Every, "every", 30*time.Second, "time between the starts of fault commands")
	f.DurationVar(&v.Recovery, "recovery", 2*time.Minute, "timeout for the cluster to recover after the last fault")
	f.StringVar(&v.journal, "journal", "", "write the acknowledgements to this `FILE`, and keep the topic")
	f.StringVar(&v.check, "check", "", "produce nothing; check the topic against this `FILE` from an earlier run with --journal")
	f.BoolVar(&v.keep, "keep", false, "keep the temporary topic")
	return cmd
}

func (v *verifyFlags) run(cmd *cobra.Command, c *connect.Flags) (err error) {
	if v.Config, err = input.KeyValues(cmd, "topic-config", v.config); err != nil {
		return err
	}
	if err := v.Check(v.duration); err != nil {
		return exit.Usage(err)
	}
	if v.faults.Command != "" && v.faults.Every <= 0 {
		return exit.Usagef("--every %v: want more than 0", v.faults.Every)
	}
	if err := c.WithClient(cmd, func(context.Context, *kgo.Client) error { return nil }); err != nil {
		return err
	}
	if v.journal != "" {
		file, openErr := os.OpenFile(v.journal, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
		if openErr != nil {
			return exit.Usage(openErr)
		}
		defer func() { err = errors.Join(err, file.Close()) }()
		v.Journal = file
	}
	w, err := Open(cmd.Context(), v.Options)
	if err != nil {
		return c.Explain(err)
	}
	if w.history.Shared {
		input.NoEffect(cmd, "on a topic that exists", "partitions", "replicas", "topic-config")
	}
	if v.faults.Command == "" {
		input.NoEffect(cmd, "without --fault", "every")
	}
	log := cmd.ErrOrStderr()
	_, _ = fmt.Fprintf(log, "writing %d records per second to topic %s\n", v.Rate, w.Topic())
	ran, failed, writeErr := v.write(cmd, w, log)
	_, _ = fmt.Fprintf(log, "reading %d acknowledged records\n", w.Acknowledged())
	r, err := w.Check(cmd.Context())
	r.Faults, r.FaultsFailed = ran, failed
	err = errors.Join(writeErr, c.Explain(err), r.Err(), c.Print(cmd, r, r.WriteText))
	drop := err == nil && !v.keep && v.Topic == "" && v.journal == ""
	return errors.Join(err, w.Close(cmd.Context(), drop))
}

// write writes and runs the fault commands until the duration is over or the user interrupts it.
func (v *verifyFlags) write(cmd *cobra.Command, w *Writer, log io.Writer) (ran, failed int, err error) {
	until, stop := input.UntilInterrupted(cmd.Context())
	defer stop()
	if v.duration > 0 {
		var cancel context.CancelFunc
		until, cancel = context.WithTimeout(until, v.duration)
		defer cancel()
	}
	context.AfterFunc(until, stop) // another Ctrl-C ends the program
	if v.faults.Grace = v.Recovery; v.duration > 0 && v.duration <= v.faults.Every {
		v.faults.First = v.duration / 2
	}
	writing, end := context.WithCancel(cmd.Context())
	defer end()
	written := make(chan error, 1)
	go func() { written <- w.Write(writing) }()
	if v.faults.Log = log; v.faults.Command != "" {
		ran, failed = v.faults.Run(until) // records are written until the last command has ended
	}
	select {
	case <-until.Done():
	case err := <-written: // the journal cannot be written
		return ran, failed, err
	}
	end()
	if v.faults.Command != "" && ran == 0 {
		return 0, 0, errors.Join(<-written, errors.New("the fault command has not run"))
	}
	return ran, failed, <-written
}

func (v *verifyFlags) checkJournal(cmd *cobra.Command, c *connect.Flags) error {
	file, err := os.Open(v.check)
	if err != nil {
		return exit.Usage(err)
	}
	h, err := ReadJournal(file)
	if err := errors.Join(err, file.Close()); err != nil {
		return exit.Usagef("%s: %w", v.check, err)
	}
	r, err := Check(cmd.Context(), c.Open, h, v.Recovery)
	return errors.Join(c.Explain(err), r.Err(), c.Print(cmd, r, r.WriteText))
}

// Report is the result of a run. Latencies are those of acknowledged records, from the call of the
// producer on.
type Report struct {
	Topic      string `json:"topic"`
	Partitions int    `json:"partitions"`

	Complete       bool  `json:"complete"`       // everything could be read
	Sent           int64 `json:"sent,omitempty"` // 0 if the history comes from a journal
	Acknowledged   int64 `json:"acknowledged"`
	Unknown        int64 `json:"unknown"`               // records without an acknowledgement, which may or may not be stored
	Unacknowledged int64 `json:"stored_unacknowledged"` // records that were not acknowledged, but are stored

	Lost       int64 `json:"lost"`
	Duplicated int64 `json:"duplicated"`
	OutOfOrder int64 `json:"out_of_order"`
	Changed    int64 `json:"changed"`
	Moved      int64 `json:"moved"` // records stored at another offset than was acknowledged

	P50 time.Duration `json:"p50_ns,omitempty"`
	P99 time.Duration `json:"p99_ns,omitempty"`
	Max time.Duration `json:"max_ns,omitempty"`
	Gap Gap           `json:"longest_gap"`

	Faults       int `json:"faults"`
	FaultsFailed int `json:"faults_failed"` // number of fault commands that failed

	Problems []string `json:"problems"` // the first problems
}

// Err returns an error if an acknowledged record is not as it was sent, a record has no known
// result, or a fault command failed.
func (r *Report) Err() error {
	var wrong []string
	for _, c := range []struct {
		n    int64
		what string
	}{
		{r.Lost, "lost"}, {r.Duplicated, "duplicated"}, {r.OutOfOrder, "out of order"}, {r.Changed, "changed"},
		{r.Moved, "at another offset than acknowledged"}, {r.Unknown, "without a known result"},
	} {
		if c.n > 0 {
			wrong = append(wrong, fmt.Sprintf("%d %s", c.n, c.what))
		}
	}
	var errs []error
	if len(wrong) > 0 {
		errs = append(errs, fmt.Errorf("records of topic %s: %s", r.Topic, strings.Join(wrong, ", ")))
	}
	if r.FaultsFailed > 0 {
		errs = append(errs, fmt.Errorf("%d of %d fault commands failed", r.FaultsFailed, r.Faults))
	}
	if r.Acknowledged == 0 {
		errs = append(errs, fmt.Errorf("no record of topic %s was acknowledged", r.Topic))
	}
	return errors.Join(errs...)
}

// WriteText writes the report in human-readable form.
func (r *Report) WriteText(w io.Writer) error {
	var b strings.Builder
	fmt.Fprintf(&b, "topic         %s, partitions: %d\n", r.Topic, r.Partitions)
	if r.Sent > 0 {
		fmt.Fprintf(&b, "sent          %d\n", r.Sent)
	}
	fmt.Fprintf(&b, "acknowledged  %d\n", r.Acknowledged)
	for _, c := range []struct {
		name string
		n    int64
	}{
		{"lost", r.Lost}, {"duplicated", r.Duplicated}, {"out of order", r.OutOfOrder}, {"changed", r.Changed}, {"wrong offset", r.Moved},
	} {
		fmt.Fprintf(&b, "%-14s%d\n", c.name, c.n)
	}
	if r.Sent > 0 {
		fmt.Fprintf(&b, "unknown       %d\n", r.Unknown)
		fmt.Fprintf(&b, "latency       p50 %v, p99 %v, maximum %v\n", rounded(r.P50), rounded(r.P99), rounded(r.Max))
		fmt.Fprintf(&b, "longest gap   %v without an acknowledgement, partition %d from %s\n",
			rounded(r.Gap.Duration), r.Gap.Partition, r.Gap.From.Format(time.TimeOnly))
	}
	if r.Faults > 0 {
		fmt.Fprintf(&b, "faults        %d, failed commands: %d\n", r.Faults, r.FaultsFailed)
	}
	if !r.Complete {
		b.WriteString("INCOMPLETE    not all records could be read; the numbers cover only a part\n")
	}
	for _, p := range r.Problems {
		fmt.Fprintf(&b, "- %s\n", p)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func rounded(d time.Duration) time.Duration {
	if d < 10*time.Millisecond {
		return d.Round(10 * time.Microsecond)
	}
	return d.Round(time.Millisecond)
}

// Faults runs a shell command repeatedly.
type Faults struct {
	Command string
	Every   time.Duration // time between the starts of two commands; a slow command delays the next one
	First   time.Duration // time until the first start; 0 for Every
	Grace   time.Duration // how long the last command may still run when the time is over; 0 for no limit
	Log     io.Writer     // receives a line for each start and end, and the output
}

// Run runs the command every f.Every until ctx ends, and returns once the last command has ended:
// it may restore a node. The variable ROUND counts from 1.
func (f *Faults) Run(ctx context.Context) (ran, failed int) {
	tick := time.NewTicker(cmp.Or(f.First, f.Every))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ran, failed
		case <-tick.C:
		}
		if ctx.Err() != nil {
			return ran, failed
		}
		if ran++; ran == 1 {
			tick.Reset(f.Every)
		}
		f.logf("fault %d: %s", ran, f.Command)
		began := time.Now()
		if err := f.await(ctx, ran); err != nil {
			failed++
			f.logf("fault %d failed after %v: %v", ran, rounded(time.Since(began)), err)
		} else {
			f.logf("fault %d ended after %v", ran, rounded(time.Since(began)))
		}
	}
}

// await runs the command. A command that hangs is not killed: it may have started nodes.
func (f *Faults) await(ctx context.Context, round int) error {
	ended := make(chan error, 1)
	go func() { ended <- f.run(round) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	var over <-chan time.Time
	if f.Grace > 0 {
		over = time.After(f.Grace)
	}
	select {
	case err := <-ended:
		return err
	case <-over:
		return fmt.Errorf("the command is still running %v after the end of the test", f.Grace)
	}
}

func (f *Faults) logf(format string, args ...any) {
	_, _ = fmt.Fprintf(f.Log, time.Now().Format(time.TimeOnly)+" "+format+"\n", args...)
}

// outputGrace is the time for the output of an ended command. A process that it left in the
// background keeps the pipe open.
const outputGrace = time.Second

func (f *Faults) run(round int) error {
	cmd := exec.Command("sh", "-c", f.Command)
	cmd.Env = append(cmd.Environ(), fmt.Sprintf("ROUND=%d", round))
	// Ctrl-C must not end a command that is about to restore a node. Without a terminal, a prompt
	// fails instead of waiting.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return err
	}
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		lines := bufio.NewScanner(out)
		for lines.Scan() {
			_, _ = fmt.Fprintf(f.Log, "  %s\n", lines.Text())
		}
		_, _ = io.Copy(io.Discard, out) // drain the rest if a very long line has stopped the scanner
	}()
	state, err := cmd.Process.Wait() // cmd.Wait would close the pipe, which ends nodes that the command started in the background
	select {
	case <-copied:
	case <-time.After(outputGrace):
	}
	if err == nil && !state.Success() {
		err = fmt.Errorf("%v", state)
	}
	return err
}
