package produce

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/textfile"
	"chronik/internal/base/units"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/coord/schemas/serde"
)

type produceFlags struct {
	key, keySeparator string
	headers           []string
	partition         int32
	acks              string
	compression       string
	format            string
	encoding          string
	whole             bool
	maxRecord         int
	schemas           [2]encoder // by the parts of a record
	registry          *connect.RegistryFlags

	anyPartition bool    // --partition -1 was given: ignore the partitions of the input
	printed      printed // of the record that is being sent
}

// Command returns `chronik produce`.
func Command() *cobra.Command {
	p := &produceFlags{}
	cmd := &cobra.Command{
		Use:   "produce TOPIC [FILE...]",
		Short: "Produce records from standard input or files",
		Long: `Produce sends each line of standard input, or of the given files, as a record.
With --whole, each file is one record. The file - is standard input. It exits
when all records are acknowledged, and fails if one is not.

Byte-order marks, UTF-16 and Windows line endings are recognized and removed.
Blank lines at the end are skipped. Other bytes are sent unchanged, or converted
to UTF-8 with --encoding. With --encoding binary, every line is sent unchanged.

With --format json, each record is a JSON object:

  {"key": "a", "value": "b", "headers": {"c": "d"}, "partition": 0,
   "timestamp": 1764576000000}

All fields are optional. A missing or null key or value is null. The timestamp
is in milliseconds since 1970. With --partition -1, the key determines the
partition even if the input has one. The JSON output of chronik consume, rpk and
kcat is accepted, and so are arrays of objects.

With --schema, each value is JSON, and is encoded as Confluent's serializers do;
likewise keys with --key-schema. With --format json, the fields value_json and
key_json are then encoded. If the field value or key already has that encoding,
its bytes are sent unchanged. A SCHEMA is a subject, SUBJECT@VERSION, an ID, or
a file (.avsc, .proto or .json), which is registered as TOPIC-value or
TOPIC-key.`,
		Example: `  echo hello | chronik produce greetings
  chronik produce orders --key-separator : orders.txt
  chronik produce images --whole --key cat --header type=image/png cat.png
  echo '{"id": 1}' | chronik produce events --schema events-value

  # Copy a topic to one with the same number of partitions.
  # In scripts, use "set -o pipefail" to detect an incomplete copy.
  chronik topic create copy --partitions 3
  chronik consume orders --from start --format json \
    | chronik produce copy --format json`,
		Args: cobra.MinimumNArgs(1),
	}
	c := connect.AddFlags(cmd)
	p.registry = c.AddRegistryFlag(cmd)
	cmd.ValidArgsFunction = c.CompleteTopicThenFiles()
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return runProduce(cmd, c, p, args[0], args[1:]) }
	f := cmd.Flags()
	f.StringVarP(&p.key, "key", "k", "", "key of all records")
	f.StringVarP(&p.keySeparator, "key-separator", "K", "", `separator of key and value in each line; \t for a tab`)
	f.StringArrayVarP(&p.headers, "header", "H", nil, "add the header `NAME=VALUE` to all records; repeatable")
	f.Int32VarP(&p.partition, "partition", "p", -1, "partition of all records; -1 to select it by key")
	f.StringVar(&p.acks, "acks", "all", "required acknowledgements: 0, 1 or all")
	f.StringVarP(&p.compression, "compression", "z", "none", "compression: none, gzip, snappy, lz4 or zstd")
	f.StringVar(&p.format, "format", "line", "input format: line or json")
	f.StringVar(&p.encoding, "encoding", "", "encoding of the input, such as utf-16le or windows-1252; binary for no conversion")
	f.BoolVar(&p.whole, "whole", false, "send each file as one record")
	f.IntVar(&p.maxRecord, "max-line-bytes", 16<<20, "maximum length of a line")
	input.WithUnit(f, units.Bytes, "max-line-bytes")
	key, value := &p.schemas[serde.Key], &p.schemas[serde.Value]
	f.StringVar(&value.name, "schema", "", "encode values, which are JSON, with this `SCHEMA`")
	f.StringVar(&key.name, "key-schema", "", "encode keys with this `SCHEMA`")
	f.StringVar(&value.message, "message", "", "`NAME` of the values' Protobuf message; by default the first")
	f.StringVar(&key.message, "key-message", "", "`NAME` of the keys' Protobuf message")
	return cmd
}

// check validates the flags and returns the headers of --header.
func (p *produceFlags) check(cmd *cobra.Command) ([]kgo.RecordHeader, error) {
	p.anyPartition = p.partition < 0 && cmd.Flags().Changed("partition")
	p.keySeparator = strings.ReplaceAll(p.keySeparator, `\t`, "\t")
	switch {
	case p.format != "line" && p.format != "json":
		return nil, exit.Usagef("--format %q: want line or json", p.format)
	case p.keySeparator != "" && (p.whole || p.format == "json"): // not an error, because scripts may pass this flag
		output.Note(cmd, "--key-separator has no effect: it is only for lines")
	case p.whole && p.format == "json":
		output.Note(cmd, "--format json has no effect: --whole sends files as they are")
	}
	if p.whole {
		input.NoEffect(cmd, "with --whole", "max-line-bytes")
	} else if p.key != "" && p.keySeparator != "" && p.format == "line" {
		output.Note(cmd, "--key replaces the keys that --key-separator finds")
	}
	if _, err := textfile.NewReader(strings.NewReader(""), p.encoding); err != nil {
		return nil, exit.Usagef("--encoding: %w", err)
	}
	if _, err := p.options(0); err != nil {
		return nil, err
	}
	var headers []kgo.RecordHeader
	for _, h := range p.headers {
		name, value, ok := strings.Cut(h, "=")
		if !ok || name == "" {
			return nil, exit.Usagef("--header %q: want NAME=VALUE", h)
		}
		headers = append(headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	return headers, nil
}

// options returns the options of a client with batches of at most batchBytes.
func (p *produceFlags) options(batchBytes int) ([]kgo.Opt, error) {
	batchBytes = min(max(batchBytes, 1<<10), 1<<29) // limits of the client
	opts := []kgo.Opt{
		kgo.AllowAutoTopicCreation(), kgo.RecordPartitioner(namedPartition{}), kgo.AllowIdempotentProduceCancellation(),
		kgo.ProducerBatchMaxBytes(int32(batchBytes)), kgo.BrokerMaxWriteBytes(int32(max(2*batchBytes-1, 100<<20))),
		kgo.MaxBufferedBytes(max(2*batchBytes, 64<<20)),
	}
	compression := map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
		"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}
	codec, ok := compression[p.compression]
	if !ok {
		return nil, exit.Usagef("--compression %q: want none, gzip, snappy, lz4 or zstd", p.compression)
	}
	opts = append(opts, kgo.ProducerBatchCompression(codec))
	switch p.acks {
	case "all", "-1":
	case "1":
		opts = append(opts, kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
	case "0":
		opts = append(opts, kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite())
	default:
		return nil, exit.Usagef("--acks %q: want 0, 1 or all", p.acks)
	}
	return opts, nil
}

func runProduce(cmd *cobra.Command, c *connect.Flags, p *produceFlags, topic string, files []string) error {
	headers, err := p.check(cmd)
	if err != nil {
		return err
	}
	if err := checkFiles(files); err != nil {
		return err
	}
	if err := p.loadSchemas(cmd, topic); err != nil {
		return err
	}
	d, err := openDelivery(cmd, c, p, topic)
	if err != nil {
		return err
	}
	defer d.close()
	if len(files) == 0 && output.IsTerminal(cmd.InOrStdin()) {
		output.Note(cmd, "each line that you enter is a record; Ctrl-D ends the input")
	}
	stop := p.progress(cmd, d)
	read := make(chan error, 1)
	go func() {
		read <- p.readAll(cmd, files, func(r *kgo.Record, from place) error {
			if p.key != "" {
				r.Key, p.printed[serde.Key].json = []byte(p.key), false
			}
			r.Headers = append(r.Headers, headers...)
			if p.partition >= 0 || p.anyPartition {
				r.Partition = p.partition
			}
			if skip, err := p.encode(r, from); skip || err != nil {
				return err
			}
			return d.send(r, from)
		})
	}()
	ctx, stopSignals := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stopSignals()
	interrupted := false
	select {
	case err = <-read:
	case <-d.broken: // the input may be idle
	case <-ctx.Done():
		interrupted = true
		d.breakOff()
	}
	stopSignals() // another signal ends the process, although records may not be acknowledged yet
	if errors.Is(err, errStopped) {
		err = nil // flush returns the cause
	}
	unflushed := d.flush()
	if n := d.acked(); err != nil && unflushed == nil && n > 0 { // the user is about to repeat the command
		err = fmt.Errorf("%w\nproduced %s before this error", err, output.Counted(int(n), "record"))
	}
	err = errors.Join(err, unflushed)
	stop()
	if interrupted {
		err = errors.Join(fmt.Errorf("interrupted before the end of the input, after %s", output.Counted(int(d.acked()), "record")), err)
	}
	if err == nil && output.IsTerminal(cmd.ErrOrStderr()) {
		_, err = fmt.Fprintf(cmd.ErrOrStderr(), "%d records to %s\n", d.acked(), topic)
	}
	return err
}

// progress prints the number of acknowledged records every second if standard error is a terminal.
func (p *produceFlags) progress(cmd *cobra.Command, d *delivery) (stop func()) {
	if !output.IsTerminal(cmd.ErrOrStderr()) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var printer sync.WaitGroup
	printer.Go(func() {
		for clock.Sleep(ctx, clock.System{}, time.Second) {
			_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "\r%d records\x1b[K\r", d.acked())
		}
	})
	return func() { cancel(); printer.Wait() }
}
