package produce

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/record"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cli/subject"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

// encoder encodes keys or values.
type encoder struct {
	name, message string // from the flags; name is empty if this part has no schema

	file   subject.Version
	id     serde.ID
	schema schema.Schema
}

// loadSchemas gets the schemas of the flags, and registers those in files.
func (p *produceFlags) loadSchemas(cmd *cobra.Command, topic string) (err error) {
	key, value := &p.schemas[serde.Key], &p.schemas[serde.Value]
	switch {
	case value.message != "" && value.name == "", key.message != "" && key.name == "":
		return exit.Usagef("--message needs --schema, and --key-message needs --key-schema")
	case key.name != "" && p.key == "" && (p.whole || p.keySeparator == "" && p.format != "json"):
		return exit.Usagef("--key-schema needs keys: set --key, --key-separator or --format json")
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

// checkRules refuses a schema whose serializers change what they write. Such a rule may encrypt
// fields, which would be stored as plain text, and which consumers would fail to decrypt.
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
	for _, h := range r.Headers {
		encoded.Headers = append(encoded.Headers, record.Header(h))
	}
	if key.schema != nil && r.Key != nil && !p.keep(&encoded, serde.Key, r.Key) {
		err = key.encode(&encoded, serde.Key, r.Key)
		// Keys are usually written without quotes.
		if err != nil && !p.printed[serde.Key].json && !errors.Is(err, schema.ErrAmbiguous) && utf8.Valid(r.Key) {
			if quoted, _ := json.Marshal(string(r.Key)); key.encode(&encoded, serde.Key, quoted) == nil {
				err = nil
			}
		}
	}
	if err == nil && value.schema != nil && r.Value != nil && !p.keep(&encoded, serde.Value, r.Value) {
		err = value.encode(&encoded, serde.Value, r.Value)
		if err != nil && p.format == "line" && !p.whole && opensJSON(r.Value) {
			err = fmt.Errorf("%w\nEach line is one value: add --whole for a file with a single value, "+
				"or split an array with `jq -c '.[]'`", err)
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

// keep reports whether a key or value is sent as the bytes that the input gives beside its JSON,
// instead of being encoded again.
func (p *produceFlags) keep(r *record.Record, part serde.Part, text []byte) bool {
	e, was := &p.schemas[part], p.printed[part]
	return was.json && serde.Keep(r, part, e.id, e.schema, text, e.message, was.bytes)
}

// opensJSON reports whether a line is the start of a JSON value that continues on later lines.
func opensJSON(line []byte) bool {
	return errors.Is(json.NewDecoder(bytes.NewReader(line)).Decode(new(json.RawMessage)), io.ErrUnexpectedEOF)
}

func (e *encoder) encode(r *record.Record, part serde.Part, text []byte) error {
	err := serde.Encode(r, part, e.id, e.schema, text, e.message)
	if err == nil {
		return nil
	}
	return &mismatchError{part, e.name, err}
}

// mismatchError builds its text only on demand, because each unquoted key causes such an error.
type mismatchError struct {
	part   serde.Part
	schema string
	err    error
}

func (e *mismatchError) Unwrap() error { return e.err }

func (e *mismatchError) Error() string {
	// Protobuf's errors have a line within the value, which would contradict that of the input.
	cause := regexp.MustCompile(`proto:.|\(line \d+:\d+\): `).ReplaceAllString(e.err.Error(), "")
	return fmt.Sprintf("the %v does not fit schema %s: %s", e.part, e.schema, cause)
}
