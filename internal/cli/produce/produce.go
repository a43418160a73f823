package produce

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/base/textfile"
	"chronik/internal/base/units"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/subject"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/producer"
)

type produceFlags struct {
	importFlags
	key, keySeparator string
	headers           []string
	partition         int32
	partitioner       producer.Partitioner // Auto until the first record that is partitioned by key
	acks              string
	compression       string
	format            string
	encoding          string
	whole             bool
	maxRecord         int
	schemas           [2]encoder // the encoders of the key and of the value
	registry          *connect.RegistryFlags

	anyPartition bool    // --partition -1 or --partitioner: ignore the partitions of the input
	printed      printed // the current record's key and value, if its input has key_json or value_json
	origin       origin  // of the current record
}

const help = `Produce sends each line of standard input, or of the given files, as a record.
With --whole, each file is one record. Use - to read standard input. The command
exits when all records are acknowledged, and fails if any is not.

UTF-16 with a byte-order mark is converted to UTF-8; for other encodings, set
--encoding. Byte-order marks, the CR of CR LF, and blank lines at the end are
dropped. With --encoding binary, every line is sent unchanged.

With --format csv or tsv, each row becomes a JSON object, whose fields are named
by the header or --columns. Cells are strings, unless --schema has types. With
--format objects, each JSON object becomes a value; the objects may be indented
or in an array. These formats check all input before they send a record.

With --format json, each JSON object has the parts of a record:

  {"key": "a", "value": "b", "headers": {"c": "d"}, "partition": 0,
   "timestamp": 1764576000000}

All fields are optional. A missing or null key or value is null. The timestamp
is a date or milliseconds since 1970. With --partition -1, the key determines
the partition even if the input has one. The JSON output of chronik consume, rpk
and kcat is accepted, and so are arrays of objects. The output of chronik search
is sent the oldest record first.

Keys are hashed like those that the topic already has, or else as in Java.

With --schema, each value is JSON, and is encoded as Confluent's serializers do;
likewise keys with --key-schema. With --format json, the fields value_json and
key_json are then encoded. If the field value or key already has that encoding,
its bytes are sent unchanged. A SCHEMA is a subject, SUBJECT@VERSION, an ID, or
a file (.avsc, .proto or .json), which is registered as TOPIC-value or
TOPIC-key.`

// Command returns `chronik produce`.
func Command() *cobra.Command {
	p := &produceFlags{}
	cmd := &cobra.Command{
		Use:   "produce TOPIC [FILE...]",
		Short: "Produce records from standard input or files",
		Long:  help,
		Example: `  echo hello | chronik produce greetings
  chronik produce orders --key-separator : orders.txt
  chronik produce images --whole --key cat --header type=image/png cat.png
  echo '{"id": 1}' | chronik produce events --schema events-value

  # Copy a topic. With the same number of partitions, the copy is exact.
  # In scripts, use "set -o pipefail" to detect an incomplete copy.
  chronik topic create copy --partitions 3
  chronik consume orders --from start --format json \
    | chronik produce copy --format json`,
		Args: cobra.MinimumNArgs(1),
	}
	c := connect.AddFlags(cmd)
	p.registry = c.AddRegistryFlag(cmd)
	cmd.ValidArgsFunction = c.CompleteTopicThen(cobra.ShellCompDirectiveDefault)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return runProduce(cmd, c, p, args[0], args[1:]) }
	f := cmd.Flags()
	f.StringVarP(&p.key, "key", "k", "", "key of all records")
	f.StringVarP(&p.keySeparator, "key-separator", "K", "", `separator of key and value in each line; \t for a tab`)
	f.StringArrayVarP(&p.headers, "header", "H", nil, "add the header `NAME=VALUE` to all records; repeatable")
	f.Int32VarP(&p.partition, "partition", "p", -1, "partition of all records; -1 to select it by key")
	f.StringVar((*string)(&p.partitioner), "partitioner", string(producer.Auto),
		"`HASH` of keys: murmur2 (Java), crc32 (librdkafka), fnv1a (Sarama), or auto for the topic's")
	f.StringVar(&p.acks, "acks", "all", "required acknowledgements: 0, 1 or all")
	f.StringVarP(&p.compression, "compression", "z", "none", "compression: none, gzip, snappy, lz4 or zstd")
	f.StringVar(&p.format, "format", "line", "input format: line, csv, tsv, objects (JSON values) or json (whole records)")
	p.importFlags.add(cmd)
	f.StringVar(&p.encoding, "encoding", "", "encoding of the input, such as utf-16le or windows-1252; binary for no conversion")
	f.BoolVar(&p.whole, "whole", false, "send each file as one record")
	f.IntVar(&p.maxRecord, "max-line-bytes", 16<<20, "maximum length of a line")
	input.WithUnit(f, units.Bytes, "max-line-bytes")
	key, value := &p.schemas[serde.Key], &p.schemas[serde.Value]
	key.encoding.Dates, value.encoding.Dates = &p.notation.Dates, &p.notation.Dates
	f.StringVar(&value.name, "schema", "", "encode values, which are JSON, with this `SCHEMA`")
	f.StringVar(&key.name, "key-schema", "", "encode keys with this `SCHEMA`")
	f.StringVar(&value.message, "message", "", "`NAME` of the values' Protobuf message; by default the first")
	f.StringVar(&key.message, "key-message", "", "`NAME` of the keys' Protobuf message")
	return cmd
}

// check validates the flags and returns the headers of --header.
func (p *produceFlags) check(cmd *cobra.Command) ([]kgo.RecordHeader, error) {
	p.anyPartition = p.partition < 0 && (cmd.Flags().Changed("partition") || p.partitioner != producer.Auto)
	p.keySeparator = strings.ReplaceAll(p.keySeparator, `\t`, "\t")
	switch {
	case p.format != "line" && p.format != "json" && !p.imports():
		return nil, exit.Usagef("--format %q: want line, csv, tsv, objects (JSON values) or json (whole records)", p.format)
	case p.keySeparator != "" && (p.whole || p.format == "json"): // not an error, because scripts may pass this flag
		output.Note(cmd, "--key-separator has no effect: it is only for lines")
	case p.whole && p.format == "json":
		output.Note(cmd, "--format json has no effect: --whole sends files as they are")
	}
	if err := p.checkImport(cmd); err != nil {
		return nil, err
	}
	if p.partition >= 0 {
		input.NoEffect(cmd, "with --partition", "partitioner")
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
	batchBytes = min(max(batchBytes, 1<<10), 1<<29) // the range that the Kafka client accepts
	if !p.partitioner.Valid() {
		return nil, exit.Usagef("--partitioner %q: %s", p.partitioner, producer.WantPartitioner)
	}
	hasher := func(key []byte, partitions int) int { return int(p.partitioner.Partition(key, int32(partitions))) }
	opts := []kgo.Opt{
		kgo.AllowAutoTopicCreation(), kgo.RecordPartitioner(namedPartition{hasher}), kgo.AllowIdempotentProduceCancellation(),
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
	l := &pipeline{flags: p, cmd: cmd, headers: headers, delivery: d, placement: placement{flags: p, delivery: d}}
	stop := l.showProgress()
	read := make(chan error, 1)
	go func() { read <- l.run(files) }()
	ctx, stopSignals := input.UntilInterrupted(cmd.Context())
	defer stopSignals()
	interrupted := false
	select {
	case err = <-read:
		if err == nil {
			l.placement.noteUnusedPartitions()
		}
	case <-d.broken: // do not wait for more input, which may never come
	case <-ctx.Done():
		interrupted = true
		d.breakOff()
	}
	stopSignals() // another signal ends the process, although records may not be acknowledged yet
	if errors.Is(err, errStopped) {
		err = nil // flush returns the error of the record that failed
	}
	unflushed := d.flush()
	d.checkNewTopic()
	if n := d.acked(); err != nil && unflushed == nil && n > 0 { // say how many were written, since the user may repeat the command
		err = fmt.Errorf("%w\nproduced %s before this error", err, human.Count(n, "record"))
	}
	err = errors.Join(err, unflushed)
	stop()
	d.noteDuplicates()
	if interrupted {
		err = errors.Join(fmt.Errorf("interrupted before the end of the input, after %s", human.Count(int(d.acked()), "record")), err)
	}
	if err == nil && (p.imports() || output.IsTerminal(cmd.ErrOrStderr())) {
		_, err = fmt.Fprintf(cmd.ErrOrStderr(), "%s to %s\n", human.Count(d.acked(), "record"), topic)
	}
	return err
}

// encoder encodes keys or values.
type encoder struct {
	name, message string // from the flags; name is empty if this part has no schema

	file   subject.Version
	id     serde.ID
	schema schema.Schema

	encoding serde.Encoding
	reuses   bool // each result may overwrite the previous one, which the spool has copied
}

// loadSchemas gets the schemas of the flags, and registers those in files.
func (p *produceFlags) loadSchemas(cmd *cobra.Command, topic string) (err error) {
	key, value := &p.schemas[serde.Key], &p.schemas[serde.Value]
	switch {
	case value.message != "" && value.name == "", key.message != "" && key.name == "":
		return exit.Usagef("--message needs --schema, and --key-message needs --key-schema")
	case key.name != "" && p.key == "" && (p.whole || p.keySeparator+p.keyField == "" && p.format != "json" && !p.readsTables()):
		return exit.Usagef("--key-schema needs keys: set --key, --key-separator, --key-field or --format json")
	case key.name == "" && value.name == "" && p.registry.Named():
		return exit.Usagef("--registry needs --schema or --key-schema")
	case key.name == "" && value.name == "":
		return nil
	}
	for i := range p.schemas {
		if e := &p.schemas[i]; subject.IsFile(e.name) {
			if e.file, err = subject.Read(e.name, nil, ""); err != nil {
				return exit.Usagef("%w; for a subject of that name, write %s@latest", err, e.name)
			}
		}
	}
	client, err := p.registry.Registry(cmd.Context())
	if err != nil {
		return err
	}
	defer client.Close()
	for part := range serde.Part(len(p.schemas)) {
		if e := &p.schemas[part]; e.name != "" {
			e.reuses = p.imports()
			if err := e.load(cmd, client, part.Subject(topic)); err != nil {
				return fmt.Errorf("schema %s: %w", e.name, subject.Explain(err))
			}
		}
	}
	return nil
}

func (e *encoder) load(cmd *cobra.Command, client *serde.Client, ofTopic string) (err error) {
	var v subject.Version
	var added bool
	if subject.IsFile(e.name) {
		v, added, err = subject.Register(cmd.Context(), client, ofTopic, e.file, false)
	} else {
		v, err = subject.Get(cmd.Context(), client, e.name)
	}
	if err != nil {
		return err
	}
	if added {
		output.Note(cmd, "registered %s as %v with the ID %d", e.name, v, v.ID)
	}
	if e.message != "" && v.Type != schema.Protobuf {
		return fmt.Errorf("only Protobuf has messages, and the type is %s", v.Type)
	}
	if err := checkRules(cmd, v); err != nil {
		return err
	}
	source, err := subject.Source(cmd.Context(), client, v)
	if err != nil {
		return err
	}
	e.id.Number = uint32(v.ID)
	e.schema, err = serde.Parse(source)
	return err
}

// checkRules refuses a schema with a rule that makes serializers transform the data, for example by
// encrypting fields. This command would store those fields as plain text, and consumers would fail
// to decrypt them.
func checkRules(cmd *cobra.Command, v subject.Version) error {
	if v.RuleSet == nil {
		return nil
	}
	var rules schemas.RuleSet
	if err := json.Unmarshal(v.RuleSet, &rules); err != nil {
		return fmt.Errorf("its rules: %w", err)
	}
	for _, r := range slices.Concat(rules.DomainRules, rules.EncodingRules) {
		switch {
		case r.Disabled || r.Mode == "READ":
		case r.Kind == "CONDITION":
			output.Note(cmd, "the rule %q of %v is not checked", r.Name, v)
		default:
			return fmt.Errorf("the rule %q of type %q changes records, and this command runs no rules: "+
				"write with a serializer that runs them", r.Name, r.Type)
		}
	}
	return nil
}

// encode replaces the JSON in the parts of a record that have a schema. Nulls stay null, and blank
// lines are skipped.
func (p *produceFlags) encode(r *kgo.Record, from place) (skip bool, err error) {
	key, value := &p.schemas[serde.Key], &p.schemas[serde.Value]
	if key.schema == nil && value.schema == nil {
		return false, nil
	}
	if value.schema != nil && p.format == "line" && p.keySeparator == "" && !p.whole && isBlank(r.Value) {
		return true, nil
	}
	encoded := record.Record{Key: r.Key, Value: r.Value}
	encoded.Headers = lists.Map(r.Headers, func(h kgo.RecordHeader) record.Header { return record.Header(h) })
	if key.schema != nil && r.Key != nil {
		err = p.encodePart(&encoded, serde.Key, r.Key)
		// Keys are usually written without quotes.
		if err != nil && !p.printed[serde.Key].json && !errors.Is(err, schema.ErrAmbiguous) && utf8.Valid(r.Key) {
			if quoted, _ := json.Marshal(string(r.Key)); key.encode(&encoded, serde.Key, quoted) == nil {
				err = nil
			}
		}
	}
	if err == nil && value.schema != nil && r.Value != nil {
		err = p.encodePart(&encoded, serde.Value, r.Value)
		if err != nil && p.format == "line" && !p.whole && opensJSON(r.Value) {
			err = fmt.Errorf("%w\nEach line is one value: add --whole for a file with a single value, "+
				"or --format objects for indented objects or an array of them", err)
		}
	}
	if err != nil {
		return false, fmt.Errorf("%v: %w", from, err)
	}
	r.Key, r.Value, r.Headers = encoded.Key, encoded.Value, r.Headers[:0]
	for _, h := range encoded.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader(h))
	}
	return false, nil
}

// encodePart encodes a key or value. If the input has the original bytes beside the JSON, only the
// changes to the JSON are applied to them.
func (p *produceFlags) encodePart(r *record.Record, part serde.Part, text []byte) error {
	e := &p.schemas[part]
	if was := p.printed[part]; was.json {
		done, err := serde.Edit(r, part, e.id, e.schema, text, e.message, was.bytes)
		if err != nil {
			return &mismatchError{part, e.name, err}
		}
		if done {
			return nil
		}
	}
	return e.encode(r, part, text)
}

// opensJSON reports whether a line is the start of a JSON value that continues on later lines.
func opensJSON(line []byte) bool {
	return errors.Is(json.NewDecoder(bytes.NewReader(line)).Decode(new(json.RawMessage)), io.ErrUnexpectedEOF)
}

func (e *encoder) encode(r *record.Record, part serde.Part, text []byte) error {
	if err := e.encoding.Encode(r, part, e.id, e.schema, text, e.message); err != nil {
		return &mismatchError{part, e.name, err}
	}
	if e.reuses {
		e.encoding.Buffer = [2][]byte{serde.Key: r.Key, serde.Value: r.Value}[part]
	}
	return nil
}

// mismatchError builds its text only on demand, because each unquoted key causes such an error.
type mismatchError struct {
	part   serde.Part
	schema string
	err    error
}

func (e *mismatchError) Unwrap() error { return e.err }

func (e *mismatchError) Error() string {
	// Protobuf's errors give a line number within the value, which would contradict the line number
	// in the input.
	cause := regexp.MustCompile(`proto:.|\(line \d+:\d+\): `).ReplaceAllString(e.err.Error(), "")
	return fmt.Sprintf("the %v does not fit schema %s: %s", e.part, e.schema, cause)
}
