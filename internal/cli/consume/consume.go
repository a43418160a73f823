package consume

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/records/export"
)

type consumeFlags struct {
	from      string
	position  input.Position // the parsed value of --from
	until     string
	end       input.Position // the parsed value of --until
	toEnd     bool
	times     export.Times // the timestamps to print
	partition []int32
	count     int64
	follow    bool
	group     string
	share     bool
	acks      acknowledgements
	format    output.Format
	isolation string
	raw       bool
	decoders  output.Decoders
	registry  *connect.RegistryFlags
	only      *api.RecordPlace // the one record that the argument asks for
}

const help = `Consume prints records, starting at --from. By default it waits for new records.
If you start anywhere but the end, it exits at the current end of the topic,
unless --follow is set. With --group, it starts at the group's committed
offsets, commits the offsets of printed records, and waits for new records.

--until stops each partition before an offset or a time; --from then defaults to
start. If consume exits at the end, it prints only records with timestamps in
the range, however late they were written. Kafka cannot find those, nor does a
node search gigabytes for them. Consume then stops where a partition's records
are a day past --until, unless --read-to-end is set.

TOPIC/PARTITION@OFFSET prints that record, and fails if there is none. With -n,
--until or --follow, it says where to start.

With --share, the group is a share group, whose members read the topics as a
queue. Consume accepts each record that it has printed, and releases the others.
In a pipe, a record counts as printed once the next command has read it.
'chronik group config' sets where the group starts.

When consume reads up to the end of the topic, it prints all records or fails:
it waits during leader elections and restarts, and lists the missing offsets if
no record arrives within --timeout. If a group's committed offsets were deleted,
it continues at the first record that still exists.

While producers write, a node delays its responses to a consumer that reads old
records. fetch.max.wait.ms in the --command-config file limits each delay;
values below 10 count as 10.

Formats: value, key-value, json (one record per line) and csv, or a pattern with

  %t  topic       %T  timestamp in ms   %h  headers
  %p  partition   %k  key               %S  size of the value
  %o  offset      %s  value             %%  a percent sign
  %J  key, as JSON if it has a schema   %j  likewise the value

and the escapes \n and \t.

Keys and values with a schema in the cluster's registry, or in the one given by
--registry, are printed as JSON by the value and key-value formats; json adds
the fields key_json and value_json. %k and %s always print the bytes, and so do
all formats with --raw.

` + output.DecodersHelp

// Command returns `chronik consume`.
func Command() *cobra.Command {
	p := &consumeFlags{}
	cmd := &cobra.Command{
		Use:   "consume TOPIC...",
		Short: "Consume and print records",
		Long:  help,
		Example: `  chronik consume greetings --from start
  chronik consume orders --from -10    # the last ten records of each partition
  chronik consume orders --from @2026-11-22T08:00:00Z    # records since a time
  chronik consume orders --from @2h    # records of the last two hours
  chronik consume orders --from 42 --partition 0 -n 1
  chronik consume orders/1@0    # the record at offset 0 of partition 1
  chronik consume orders --until @1h --format csv --columns key,customer.id
  chronik consume orders --share --group workers -n 2    # read as a queue
  chronik consume orders --group billing --format '%t/%p@%o %k: %s\n'`,
		Args: cobra.MinimumNArgs(1),
	}
	c := connect.AddFlags(cmd)
	c.Consumes = true
	p.registry = c.AddRegistryFlag(cmd)
	cmd.ValidArgsFunction = c.CompleteTopics()
	cmd.RunE = func(cmd *cobra.Command, topics []string) error { return runConsume(cmd, c, p, topics) }
	f := cmd.Flags()
	f.StringVar(&p.from, "from", "", "where to begin reading: start, end, an offset, "+
		"-N for the last N records of each partition, or @TIME (2h or 7d ago, RFC 3339, or ms since 1970)")
	f.StringVar(&p.until, "until", "", "where to stop reading: before an offset or @TIME, or at the current end")
	f.BoolVar(&p.toEnd, "read-to-end", false, "with --until TIME, find all late records, even in Kafka or a huge topic")
	f.Int32SliceVarP(&p.partition, "partition", "p", nil, "read only these `PARTITIONS`")
	f.Int64VarP(&p.count, "count", "n", 0, "exit after this number of records")
	f.BoolVarP(&p.follow, "follow", "f", false, "wait for new records at the end")
	f.StringVarP(&p.group, "group", "g", "", "consume as a member of this group and commit offsets")
	f.BoolVar(&p.share, "share", false, "with --group, consume as a member of a share group")
	p.format.Add(cmd, "value", "output format: value, key-value, json, csv or a pattern")
	f.StringVar(&p.isolation, "isolation", "committed", "committed, or uncommitted to include records of open and aborted transactions")
	f.BoolVar(&p.raw, "raw", false, "print raw bytes instead of decoding with the schema")
	p.decoders.Add(cmd)
	return cmd
}

// options returns the options of the consuming client. It reads the partitions in parts, or those
// that the group assigns.
func (p *consumeFlags) options(topics []string, parts map[string]map[int32]kgo.Offset) ([]kgo.Opt, error) {
	from := p.position.Start()
	// Do not use ConsumeResetOffset: a group whose committed offsets were deleted would skip the
	// remaining records.
	opts := []kgo.Opt{kgo.ConsumeStartOffset(from), kgo.MetadataMaxAge(2 * time.Second)} // finds new partitions soon
	if p.bounded() {
		// If records are deleted meanwhile, continue with the first remaining one. Keep control
		// records, because the last offset may be a transaction marker. Use a short wait, because
		// the client does not fetch other partitions from a broker while a fetch waits.
		opts = []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.KeepControlRecords(), kgo.FetchMaxWait(pollMax)}
	}
	switch p.isolation {
	case "committed":
		opts = append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	case "uncommitted":
	default:
		return nil, exit.Usagef("--isolation %q: want committed or uncommitted", p.isolation)
	}
	if p.stopsByTimestamp() { // runByTime adds the partitions that it needs
		return opts, nil
	}
	if p.group == "" {
		return append(opts, kgo.ConsumePartitions(parts)), nil
	}
	if len(p.partition) > 0 {
		return nil, exit.Usagef("--partition and --group exclude each other: the group assigns partitions")
	}
	if p.share {
		return p.shareOptions(topics), nil
	}
	if p.last() > 0 {
		opts = append(opts, kgo.AdjustFetchOffsetsFn(startsAt(from, parts)))
	}
	return append(opts, kgo.ConsumeTopics(topics...), kgo.ConsumerGroup(p.group), kgo.AutoCommitMarks(), kgo.BlockRebalanceOnPoll()), nil
}

// bounded reports whether consume exits at the current end of the topics.
func (p *consumeFlags) bounded() bool {
	return !p.follow && p.group == "" && p.position.Position != api.Position{}
}

// printer returns the function that prints a record, with the format and the decoders of the flags.
func (p *consumeFlags) printer(cmd *cobra.Command) (func(io.Writer, output.Decoded) error, error) {
	print, err := p.format.Printer()
	if err != nil {
		return nil, err
	}
	p.decoders.NoteUnused(&p.format)
	return p.decoders.Before(cmd, p.raw, print)
}

// check validates the flags that say what to read.
func (p *consumeFlags) check(cmd *cobra.Command, topics []string) error {
	if err := p.parseRange(cmd); err != nil {
		return err
	}
	_, err := p.options(topics, nil)
	return cmp.Or(err, p.checkShare(cmd), p.checkRegistry())
}

func runConsume(cmd *cobra.Command, c *connect.Flags, p *consumeFlags, topics []string) error {
	print, err := p.printer(cmd)
	if err != nil {
		return err
	}
	if topics, err = p.takePlace(cmd, topics); err != nil {
		return err
	}
	if err := p.check(cmd, topics); err != nil {
		return err
	}
	say := func(format string, args ...any) { output.Note(cmd, format, args...) }
	parts, rest, err := p.starts(cmd, c, topics)
	if err != nil {
		return err
	}
	if err := p.format.Begin(cmd.OutOrStdout()); err != nil {
		return err
	}
	defer p.format.End()
	if p.bounded() {
		if parts = rest.offsets(); len(parts) == 0 {
			return p.checkPrinted(0)
		}
	}
	opts, err := p.options(topics, parts)
	if err != nil {
		return err
	}
	client, err := c.Open(opts...)
	if err != nil {
		return err
	}
	// The first interrupt is a clean end: offsets are committed and the member leaves the group. A
	// closed output is a clean end, too.
	ctx, stopSignals := input.UntilInterrupted(cmd.Context())
	defer stopSignals()
	defer client.Close()
	// A later signal ends the process, even while the output blocks. timeout(1) sends two at once.
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stopSignals) })
	signal.Ignore(syscall.SIGPIPE)
	defer signal.Reset(syscall.SIGPIPE)
	d := newDecoder(p, say)
	defer d.disconnect()
	r := &reading{
		flags: p, topics: topics, timeout: c.Timeout, client: client, ids: map[string]kadm.TopicID{},
		out: bufio.NewWriterSize(output.Raw(cmd.OutOrStdout()), 64<<10), print: d.before(ctx, print),
		rest: rest, note: say, past: map[fetch.TopicPartition]export.Run{},
		pipe: pipeOf(output.Unchecked(cmd.OutOrStdout())),
	}
	if p.group == "" && !p.bounded() && len(p.partition) == 0 {
		r.known = parts
	}
	if p.from == "" && p.group == "" && !p.bounded() {
		output.Advise(cmd, "waiting for new records; --from start also prints the earlier ones")
	}
	err = r.printAll(ctx)
	if ctx.Err() == nil {
		stopSignals() // from now on, a signal ends the process
	}
	if p.group != "" && !p.share {
		commit, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(c.Timeout, 5*time.Second))
		err = errors.Join(err, client.CommitMarkedOffsets(commit))
		cancel()
		client.AllowRebalance()
	}
	return err
}

// starts returns the start of each partition, and the ranges to read if consume exits at their end.
func (p *consumeFlags) starts(
	cmd *cobra.Command, c *connect.Flags, topics []string,
) (parts map[string]map[int32]kgo.Offset, rest unread, err error) {
	err = c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
		if err := p.checkGroupType(ctx, client); err != nil {
			return err
		}
		adm := kadm.NewClient(client)
		if parts, err = assign(ctx, adm, topics, p.partition, p.position.Start()); err != nil {
			return err
		}
		p.noteCommitted(ctx, cmd, adm, parts)
		if !p.bounded() && p.last() == 0 {
			return p.checkReach(ctx, admin.Over(client), parts)
		}
		note := func(format string, args ...any) { output.Note(cmd, format, args...) }
		rest, err = p.unread(ctx, admin.Over(client), parts, note)
		if err != nil || p.last() == 0 {
			return err
		}
		if p.stopsByTimestamp() && len(rest) > 0 {
			if err := p.cutAtUntil(cmd.Context(), client, rest, c.Timeout, note); err != nil {
				return err
			}
		}
		// --timeout limits how long this may go without progress, not how long it takes in all.
		return rest.keepLast(cmd.Context(), client, p, c.Timeout)
	})
	if err != nil || p.bounded() {
		return parts, rest, err
	}
	for at, left := range rest {
		parts[at.Topic][at.Partition] = kgo.NewOffset().At(left.Next)
	}
	return parts, nil, nil
}

// noteCommitted warns if --from has no effect because the group has committed offsets.
func (p *consumeFlags) noteCommitted(ctx context.Context, cmd *cobra.Command, adm *kadm.Client, parts map[string]map[int32]kgo.Offset) {
	if p.group == "" || p.from == "" {
		return
	}
	ctx, cancel := fetch.WithPatience(ctx)
	defer cancel()
	committed, _ := adm.FetchOffsets(ctx, p.group) // the group member will report any error later
	for _, o := range committed.Sorted() {
		if o.At >= 0 && parts[o.Topic] != nil {
			input.NoEffect(cmd, "where the group has committed offsets; `chronik group reset-offsets` moves them", "from")
			return
		}
	}
}

// assign returns the start of each partition.
func assign(ctx context.Context, adm *kadm.Client, topics []string, only []int32, from kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	details, err := adm.ListTopicsWithInternal(ctx, topics...)
	if err != nil {
		return nil, err
	}
	parts := map[string]map[int32]kgo.Offset{}
	for _, t := range details.Sorted() {
		if t.Err != nil {
			return nil, connect.TopicError("consume", t.Topic, t.Err, "")
		}
		parts[t.Topic] = map[int32]kgo.Offset{}
		chosen := only
		if len(only) == 0 {
			chosen = t.Partitions.Numbers()
		}
		for _, p := range chosen {
			if _, ok := t.Partitions[p]; !ok {
				return nil, input.NoPartition(t.Topic, p, len(t.Partitions))
			}
			parts[t.Topic][p] = from
		}
	}
	return parts, nil
}
