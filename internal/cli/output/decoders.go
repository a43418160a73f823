package output

import (
	"cmp"
	"io"

	"github.com/spf13/cobra"

	"chronik/internal/base/record/decoder"
	"chronik/internal/cli/exit"
)

// DecodersHelp explains the flags of [Decoders].
const DecodersHelp = `--key-decoder and --value-decoder override how keys and values are decoded: text
(raw bytes), hex, uuid (16 bytes), or the big-endian numbers int16, int32,
int64, uint32, uint64, float32 and float64. The result appears wherever decoded
JSON would. auto guesses the type of binary data that has no schema, as the
console does.`

// Decoders are the flags --key-decoder and --value-decoder.
type Decoders struct {
	key, value partDecoder
	cmd        *cobra.Command
}

type partDecoder struct {
	part, name string
	text, json []byte          // the decoded forms of the latest record's key or value
	reading    decoder.Reading // how they were decoded
	noted      bool
	guess      bool // see [Decoders.Guess]
}

// Add adds the flags to a command.
func (d *Decoders) Add(cmd *cobra.Command) {
	d.cmd = cmd
	d.key.part, d.value.part = "key", "value"
	for _, p := range []*partDecoder{&d.key, &d.value} {
		cmd.Flags().StringVar(&p.name, p.part+"-decoder", string(decoder.Registry),
			"how to print "+p.part+"s: registry, auto, text, hex, uuid, or a number such as int64")
	}
}

// Choice returns the decoders of the flags that were given.
func (d *Decoders) Choice() (c decoder.Choice) {
	if d.cmd.Flags().Changed("key-decoder") {
		c.Key = decoder.Name(d.key.name)
	}
	if d.cmd.Flags().Changed("value-decoder") {
		c.Value = decoder.Name(d.value.name)
	}
	return c
}

// Guess shows binary numbers and UUIDs as a query matches them, where no flag chooses a decoder.
// Unlike auto, it leaves other binary data alone, so that the words in it stay readable.
func (d *Decoders) Guess() {
	d.key.guess = d.Choice().Key == ""
	d.value.guess = d.Choice().Value == ""
}

// KeyDecoders returns the decoders for a command without these flags. They guess, unless key names
// a decoder for the keys.
func KeyDecoders(key string) *Decoders {
	return &Decoders{
		key:   partDecoder{part: "key", name: cmp.Or(key, string(decoder.Registry)), guess: key == ""},
		value: partDecoder{part: "value", name: string(decoder.Registry), guess: true},
	}
}

// UseSchemas reports, for keys and for values, whether the chosen decoder needs them decoded with
// the schema registry.
func (d *Decoders) UseSchemas() (keys, values bool) {
	return decoder.Name(d.key.name).UsesSchemas(), decoder.Name(d.value.name).UsesSchemas()
}

// NoteUnused prints a note for each chosen decoder whose result the format does not print.
func (d *Decoders) NoteUnused(format *Format) {
	if format.IsExport() {
		return
	}
	keys, values := format.Decodes()
	if d.Choice().Key != "" && !keys {
		Note(d.cmd, "--key-decoder has no effect: only --format key-value, json and %%J print decoded keys")
	}
	if d.Choice().Value != "" && !values {
		Note(d.cmd, "--value-decoder has no effect: in a pattern, only %%j prints decoded values")
	}
}

// Before checks the flags, and wraps a function that prints records so that it uses the decoders.
// raw is the flag --raw.
func (d *Decoders) Before(cmd *cobra.Command, raw bool, print func(io.Writer, Decoded) error) (func(io.Writer, Decoded) error, error) {
	for _, p := range []*partDecoder{&d.key, &d.value} {
		if name, err := decoder.Parse(p.name); err != nil {
			return nil, exit.Usagef("--%s-decoder %q: %v", p.part, p.name, err)
		} else if raw && name != decoder.Registry {
			return nil, exit.Usagef("--raw and --%s-decoder exclude each other", p.part)
		}
	}
	return func(w io.Writer, r Decoded) error {
		r.keyText, r.KeyJSON = d.key.decode(cmd, r, r.Key, r.KeyJSON)
		r.valueText, r.ValueJSON = d.value.decode(cmd, r, r.Value, r.ValueJSON)
		r.keyReading = d.key.reading
		r.valueReading = d.value.reading
		return print(w, r)
	}, nil
}

// decode returns the text and the JSON of a key or value, which are valid until the next call. A
// nil result means that the bytes are printed unchanged. ofSchema is the JSON from the registry, if
// any.
func (p *partDecoder) decode(cmd *cobra.Command, r Decoded, data, ofSchema []byte) (text, json []byte) {
	chosen := decoder.Name(p.name)
	if p.guess {
		chosen = decoder.Auto
	}
	reading := chosen.Read(data, len(data), ofSchema != nil)
	if reading.Err != nil && !p.noted {
		p.noted = true
		Note(cmd, "the %s at %s/%d@%d is printed as bytes, like others of the wrong size: %v", p.part, r.Topic, r.Partition, r.Offset, reading.Err)
	}
	if reading.Guessed && !p.noted {
		p.noted = true
		Note(cmd, "the type of binary %ss is guessed, first as %s at %s/%d@%d; set it with --%[1]s-decoder", p.part, reading.As, r.Topic, r.Partition, r.Offset)
	}
	p.reading = reading
	name := reading.As
	switch {
	case name == decoder.Registry:
		return nil, ofSchema
	case name == "" && p.name == string(decoder.Auto) && !decoder.IsText(data):
		name = decoder.Hex
		p.reading.As = name
	case name == "", name == decoder.Text:
		return nil, nil
	}
	p.text = name.Append(p.text[:0], data)
	p.json = name.AppendJSON(p.json[:0], p.text)
	return p.text, p.json
}
