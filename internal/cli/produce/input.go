package produce

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/human"
	"chronik/internal/base/jsonscan"
	"chronik/internal/base/record/dates"
	"chronik/internal/base/record/recordjson"
	"chronik/internal/base/textfile"
	"chronik/internal/cli/output"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/producer"
)

// place is the position of a record in the input.
type place struct {
	input string
	line  int // 0 for the whole input
}

func (p place) String() string {
	if p.line == 0 {
		return p.input
	}
	return fmt.Sprintf("%s, line %d", p.input, p.line)
}

// sender sends a record. An error stops the input.
type sender func(*kgo.Record, place) error

// stdinName stands for standard input among files.
const stdinName = "-"

// stdinLabel names standard input in a place.
const stdinLabel = "standard input"

// checkFiles returns an error if a file cannot be read, before the records of other files are sent.
func checkFiles(files []string) error {
	for _, name := range files {
		if name == stdinName {
			continue
		}
		info, err := os.Stat(name) // opening a named pipe could consume its data
		switch path := (*fs.PathError)(nil); {
		case errors.As(err, &path):
			return fmt.Errorf("open %s: %w; the arguments after the topic are files, text is read from standard input", name, path.Err)
		case err != nil:
			return err
		case info.IsDir():
			return fmt.Errorf("%s is a directory", name)
		}
	}
	return nil
}

// readAll sends the records of all inputs in order. Partition -1 selects the partition by key.
func (p *produceFlags) readAll(cmd *cobra.Command, files []string, send sender) error {
	if len(files) == 0 {
		files = []string{stdinName}
	}
	for _, name := range files {
		if name == stdinName {
			if err := p.read(cmd, cmd.InOrStdin(), stdinLabel, send); err != nil {
				return err
			}
			continue
		}
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		err = p.read(cmd, f, name, send)
		if err = errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (p *produceFlags) read(cmd *cobra.Command, in io.Reader, name string, send sender) error {
	if p.whole && p.schemas[serde.Value].name == "" {
		return readWhole(in, name, send)
	}
	encoding := p.encoding
	if encoding == "" && (p.format == "json" || p.whole || p.imports()) {
		encoding = textfile.Text
	}
	text, err := textfile.NewReader(in, encoding)
	switch {
	case err != nil:
		return err
	case p.whole: // with a schema, the whole input is the JSON of one record
		return readWhole(text, name, send)
	case p.readsTables():
		return p.readTable(cmd, text, name, send)
	case p.format == "objects":
		return p.readObjects(cmd, text, name, send)
	case p.format == "json":
		return p.readJSON(cmd, text, name, send)
	case p.keySeparator != "":
		return p.readKeyed(cmd, text, name, send)
	}
	return p.readLines(cmd, text, name, send)
}

func readWhole(in io.Reader, name string, send sender) error {
	all, err := io.ReadAll(in)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return send(&kgo.Record{Value: all, Partition: -1}, place{input: name})
}

// blankMax is how many blank lines are buffered until another line follows.
const blankMax = 1000

// readLines sends each line as a record. It skips blank lines at the end, which editors add, except
// with --encoding binary.
func (p *produceFlags) readLines(cmd *cobra.Command, text *textfile.Reader, name string, send sender) error {
	lines := textfile.NewLines(text, p.maxRecord)
	doubt := p.doubt(cmd)
	var waiting [][]byte
	for {
		line, err := lines.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return p.explain(err, place{name, lines.Number})
		}
		doubt(line, place{name, lines.Number})
		if lines.Number == len(waiting)+1 && !isBlank(line) {
			p.hintFormat(cmd, name, line)
		}
		waiting = append(waiting, bytes.Clone(line))
		if isBlank(line) && len(waiting) < blankMax && p.encoding != textfile.Binary {
			continue
		}
		for i, value := range waiting {
			if err := send(&kgo.Record{Value: value, Partition: -1}, place{name, lines.Number - len(waiting) + 1 + i}); err != nil {
				return err
			}
		}
		waiting = waiting[:0]
	}
	if len(waiting) > 0 {
		output.Note(cmd, "%s: skipped %s at the end; use --encoding binary to produce them", name, human.Count(len(waiting), "blank line"))
	}
	return nil
}

// hintFormat prints a note if the input is probably not meant to be read as lines. first is its
// first line that is not blank.
func (p *produceFlags) hintFormat(cmd *cobra.Command, name string, first []byte) {
	extension := strings.ToLower(filepath.Ext(name))
	switch {
	case p.encoding == textfile.Binary || p.schemas[serde.Value].name != "":
	case bytes.Count(first[:min(len(first), 2)], []byte{0}) == 1:
		output.Note(cmd, "%s has NUL characters; producing it unchanged. If it is UTF-16, set --encoding utf-16le",
			name)
	case splitsJSON(first):
		output.Note(cmd, "%s looks like JSON that spans several lines, but each line becomes a record. "+
			"Use --format objects for a record per object, or --whole for one record", name)
	case cmd.Flags().Changed("format"):
	case extension == ".csv" || extension == ".tsv":
		output.Note(cmd, "each line of %s becomes a record as it is; --format %s turns rows into JSON objects", name, extension[1:])
	case extension == ".json" && bytes.HasPrefix(first, []byte("[{")):
		output.Note(cmd, "the array in %s becomes one record; --format objects makes a record of each object", name)
	}
}

// splitsJSON reports whether a line begins a JSON object or array that it does not end.
func splitsJSON(line []byte) bool {
	return bytes.IndexAny(bytes.TrimSpace(line), "[{") == 0 && opensJSON(line)
}

// readKeyed sends each line, KEY SEPARATOR VALUE, as a record. It skips blank lines.
func (p *produceFlags) readKeyed(cmd *cobra.Command, text *textfile.Reader, name string, send sender) error {
	lines := textfile.NewLines(text, p.maxRecord)
	doubt := p.doubt(cmd)
	for {
		line, err := lines.Next()
		at := place{name, lines.Number}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return p.explain(err, at)
		}
		doubt(line, at)
		key, value, found := bytes.Cut(line, []byte(p.keySeparator))
		if !found && isBlank(line) {
			continue
		}
		if !found {
			return fmt.Errorf("%v: missing separator %q", at, p.keySeparator)
		}
		if err := send(&kgo.Record{Key: bytes.Clone(key), Value: bytes.Clone(value), Partition: -1}, at); err != nil {
			return err
		}
	}
}

// doubt returns a function that checks lines, and prints a warning for the first one that looks
// like text in an encoding other than UTF-8.
func (p *produceFlags) doubt(cmd *cobra.Command) func([]byte, place) {
	warned := p.encoding != ""
	return func(line []byte, at place) {
		if warned || utf8.Valid(line) || bytes.ContainsFunc(line, func(r rune) bool { return r < ' ' && r != '\t' }) {
			return
		}
		warned = true
		output.Note(cmd, "%v is not UTF-8; producing it unchanged. "+
			"Set --encoding, for example to windows-1252, to convert text, or to binary for other data", at)
	}
}

func isBlank(line []byte) bool { return len(bytes.TrimSpace(line)) == 0 }

// readJSON sends each JSON object as a record.
func (p *produceFlags) readJSON(cmd *cobra.Command, text *textfile.Reader, name string, send sender) error {
	records := newJSONRecords(text, p.maxRecord)
	records.encodesKeys, records.encodesValues = p.schemas[serde.Key].name != "", p.schemas[serde.Value].name != ""
	records.dates = &p.notation.Dates
	records.text.fills = !isStream(name)
	doubted, hinted := false, false
	noteIgnored := p.ignoredJSON(cmd)
	pass := func(r jsonRecord) error {
		p.printed = r.printed
		p.origin = r.origin
		noteIgnored(r.at)
		return send(r.Record, r.at)
	}
	var search searchLines
	for {
		wasReversed := records.order.reversed
		r, line, err := records.next()
		at := place{name, line}
		if errors.Is(err, io.EOF) {
			return search.flush(pass)
		}
		if err != nil {
			return p.explain(err, at)
		}
		if !doubted {
			if warning := producer.SecondsWarning(r.Timestamp.UnixMilli()); warning != "" {
				doubted = true
				output.Note(cmd, "%v: %s", at, warning)
			}
		}
		if records.empty && !hinted {
			hinted = true
			output.Note(cmd, "%v has no key and no value, so its record is empty. %s", at, plainJSONHint)
		}
		if records.order.reversed && !wasReversed {
			output.Note(cmd, "%v: the offsets go backwards, so keys may end up with old values; "+
				"if the lines are from a search, keep their field newest_first", at)
		}
		from := origin{records.topic, string(records.input.Offset), records.input.NewestFirst}
		next := jsonRecord{r, at, records.printed, from}
		if next.origin.newestFirst {
			search.add(next, &records.input)
			continue
		}
		if err := search.flush(pass); err != nil {
			return err
		}
		if err := pass(next); err != nil {
			return err
		}
	}
}

// jsonRecord is a record of --format json, with what else its object says.
type jsonRecord struct {
	*kgo.Record
	at      place
	printed printed
	origin  origin
}

var schemaFlags = [2]string{serde.Key: "--key-schema", serde.Value: "--schema"}

// ignoredJSON returns a function that prints a note for the first key_json and the first value_json
// that are not used. Someone who has masked a field there would otherwise copy it unawares.
func (p *produceFlags) ignoredJSON(cmd *cobra.Command) func(place) {
	var noted [2]bool
	return func(at place) {
		for part, flag := range schemaFlags {
			if noted[part] || !p.printed[part].json || p.schemas[part].name != "" {
				continue
			}
			noted[part] = true
			output.Note(cmd, "%v: producing the original bytes; edits to %v_json are ignored without %s", at, serde.Part(part), flag)
		}
	}
}

// explain adds the next step to an error of the input.
func (p *produceFlags) explain(err error, at place) error {
	switch {
	case errors.Is(err, textfile.ErrUnmarked):
		return fmt.Errorf("%v: %w: save it as UTF-8, or set --encoding to utf-16le or utf-16be", at, err)
	case errors.Is(err, textfile.ErrDamaged):
		return fmt.Errorf("%v: %w: save it as UTF-8, or set --encoding, for example to windows-1252", at, err)
	case errors.Is(err, textfile.ErrOldMac):
		return fmt.Errorf("%v: %w; use --encoding binary to produce it as one record", at, err)
	case errors.Is(err, textfile.ErrTooLong):
		return fmt.Errorf("%v: %w (--max-line-bytes)", at, err)
	}
	return fmt.Errorf("%v: %w", at, err)
}

// jsonRecords reads JSON objects, each on one or more lines. They may be the elements of an array.
type jsonRecords struct {
	decoder *jsonscan.Decoder[recordjson.Input]
	input   recordjson.Input // the last object
	text    *countedLines
	inArray bool
	order   exportOrder
	dates   *dates.Notation
	topic   string // that the last object names
	empty   bool   // the last object has no key, value or headers

	encodesKeys, encodesValues bool    // whether keys, and values, are encoded with a schema
	printed                    printed // the last object's key and value, if it has key_json or value_json
}

// printed has the original bytes of a key and a value whose input also has key_json or value_json,
// as the output of consume does.
type printed [2]struct {
	json  bool
	bytes []byte
}

func newJSONRecords(in io.Reader, maxBytes int) *jsonRecords {
	text := &countedLines{in: in, line: 1, max: int64(maxBytes)}
	return &jsonRecords{decoder: jsonscan.NewDecoder[recordjson.Input](text), text: text}
}

// next returns the next record and its first line, or io.EOF at the end.
func (j *jsonRecords) next() (*kgo.Record, int, error) {
	line, err := j.advance()
	if err != nil {
		return nil, line, recordjson.Explain(err)
	}
	j.input = recordjson.Input{Dates: j.dates}
	input := &j.input
	first, _ := j.peek()
	if err := j.decoder.Decode(input); j.inArray && errors.Is(err, io.EOF) { // the input ends after a comma
		return nil, line, io.ErrUnexpectedEOF
	} else if err != nil {
		return nil, line, hintPlainJSON(err, first)
	}
	r, err := clientRecord(input)
	if err == nil {
		j.order.add(input, r.Partition)
		if name := bytes.Trim(input.Topic, `"`); string(name) != j.topic { // a topic's name has no escapes
			j.topic = string(name)
		}
		j.printed = printed{serde.Key: {input.KeyJSON != nil, r.Key}, serde.Value: {input.ValueJSON != nil, r.Value}}
		err = errors.Join(recordjson.PreferJSON(&r.Key, input.KeyJSON, j.encodesKeys, "key_json needs --key-schema"),
			recordjson.PreferJSON(&r.Value, input.ValueJSON, j.encodesValues, "value_json needs --schema"))
	}
	if errors.Is(err, recordjson.ErrNotWhole) {
		err = fmt.Errorf("%w\n%s", err, plainJSONHint)
	}
	j.empty = err == nil && input.Empty()
	return r, line, err
}

// clientRecord returns the record to produce. Its partition is -1 if the input has none.
func clientRecord(input *recordjson.Input) (*kgo.Record, error) {
	in, err := input.Record(recordjson.Compact)
	if err != nil {
		return nil, err
	}
	r := &kgo.Record{Partition: in.Partition, Key: in.Key, Value: in.Value}
	for _, h := range in.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader(h))
	}
	if in.HasTimestamp {
		r.Timestamp = time.UnixMilli(in.Timestamp)
	}
	return r, nil
}

// advance moves to the next object, into and out of arrays, and returns its line.
func (j *jsonRecords) advance() (line int, err error) {
	for {
		j.text.pass(j.decoder.InputOffset())
		more := j.decoder.More() // skips white space
		next, skipped := j.peek()
		line = j.text.pass(j.decoder.InputOffset() + skipped)
		switch {
		case !j.inArray && next == '[':
			j.inArray = true
		case j.inArray && !more:
			j.inArray = false
		default:
			return line, nil
		}
		if _, err := j.decoder.Token(); errors.Is(err, io.EOF) {
			return line, io.ErrUnexpectedEOF // the array has no end
		} else if err != nil {
			return line, err
		}
	}
}

// peek returns the first character of the next object or array, if it is buffered, and how many
// characters come before it: a comma and white space.
func (j *jsonRecords) peek() (next byte, skipped int64) {
	for i, c := range j.decoder.Buffered() {
		if strings.IndexByte(", \t\r\n", c) < 0 {
			return c, int64(i)
		}
	}
	return 0, 0
}

// hintPlainJSON is like recordjson.Explain, but adds a hint for input that is probably meant as the
// value. first is its first character.
func hintPlainJSON(err error, first byte) error {
	if kind, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && kind.Field == "" || errors.As(err, new(*json.SyntaxError)) && first != '{' && first != 0 || recordjson.IsUnknownField(err) {
		return fmt.Errorf("%w\n%s", recordjson.Explain(err), plainJSONHint)
	}
	return recordjson.Explain(err)
}

const plainJSONHint = `--format json reads records with their parts: {"key": "a", "value": {"id": 1}}. To produce each object as a value, use --format objects`

// countedLines is a reader that maps offsets to line numbers.
type countedLines struct {
	in     io.Reader
	fills  bool    // Read fills its buffer, because in never waits; see jsonscan.Decoder
	max    int64   // maximum bytes of a value
	read   int64   // bytes read
	passed int64   // byte offset in the input at which the current JSON value begins
	line   int     // the line number at offset passed
	ends   []int64 // offsets of the line ends after passed
}

func (c *countedLines) Read(p []byte) (n int, err error) {
	if c.read-c.passed > c.max {
		return 0, fmt.Errorf("%w: more than %d bytes", textfile.ErrTooLong, c.max)
	}
	for more := true; more; more = c.fills && err == nil && n < len(p) && c.read+int64(n)-c.passed <= c.max {
		var got int
		got, err = c.in.Read(p[n:])
		n += got
	}
	for line := range bytes.Lines(p[:n]) {
		c.read += int64(len(line))
		if line[len(line)-1] == '\n' {
			c.ends = append(c.ends, c.read-1)
		}
	}
	return n, err
}

// pass advances to a byte offset in the input, and returns its line number.
func (c *countedLines) pass(offset int64) int {
	for len(c.ends) > 0 && c.ends[0] < offset {
		c.ends = c.ends[1:]
		c.line++
	}
	c.passed = offset
	return c.line
}
