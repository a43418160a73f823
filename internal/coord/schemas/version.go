package schemas

import (
	"context"
	"crypto/md5"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"unique"

	"chronik/internal/coord/schemas/schema"
)

// Latest stands for the highest version of a subject that is not deleted.
const Latest = -1

// Version is a schema in a subject. IDs are unique within the subject's context.
type Version struct {
	Subject string
	Version int32
	ID      int32
	Deleted bool // soft-deleted: the ID still resolves
	*Schema
}

// Schema is the content that a schema ID stands for. It never changes.
type Schema struct {
	GUID       GUID
	Type       schema.Type
	Text       string
	References []Reference
	Metadata   *Metadata
	RuleSet    *RuleSet

	shared  unique.Handle[string]   // interns Text, so that the machine and the view on the leader share one copy
	md5     string                  // the field md5 of a record that Confluent's registry wrote
	layouts atomic.Pointer[layouts] // hashes of the text; computed when a look-up first needs them
}

// Reference names the version that a schema imports. A subject without a context is in the context
// of the schema.
type Reference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int32  `json:"version"`
}

// target returns the version that a reference in a schema of the subject names.
func (r Reference) target(subject string) versionKey {
	return versionKey{Qualify(contextOf(subject), r.Subject), r.Version}
}

func (s *Schema) equal(other *Schema) bool {
	return s.Type == other.Type && s.Text == other.Text && slices.Equal(s.References, other.References) &&
		reflect.DeepEqual(s.Metadata, other.Metadata) && reflect.DeepEqual(s.RuleSet, other.RuleSet)
}

// sameJSON reports whether two schemas differ only in the layout of their JSON. Karapace sorts the
// keys when it writes a schema again that another registry has written before.
func (s *Schema) sameJSON(other *Schema) bool {
	var a, b any
	return s.Type == other.Type && slices.Equal(s.References, other.References) &&
		json.Unmarshal([]byte(s.Text), &a) == nil && json.Unmarshal([]byte(other.Text), &b) == nil && reflect.DeepEqual(a, b)
}

// guid returns Confluent's hash of the schema. text must be a copy of Text; guid appends to it.
func (s *Schema) guid(text []byte) GUID {
	b := text
	for _, r := range s.References {
		b = binary.BigEndian.AppendUint32(appendAll(b, r.Name, r.Subject), uint32(r.Version))
	}
	return md5.Sum(s.RuleSet.appendHashed(s.Metadata.appendHashed(b)))
}

// GUID identifies a schema in all contexts and registries.
type GUID [16]byte

// AppendText appends the GUID in the form of a UUID.
func (g GUID) AppendText(b []byte) ([]byte, error) {
	b = hex.AppendEncode(b, g[:4])
	for _, part := range [][]byte{g[4:6], g[6:8], g[8:10], g[10:]} {
		b = hex.AppendEncode(append(b, '-'), part)
	}
	return b, nil
}

// MarshalText returns the GUID in the form of a UUID.
func (g GUID) MarshalText() ([]byte, error) { return g.AppendText(nil) }

func (g GUID) String() string {
	text, _ := g.MarshalText() // never fails
	return string(text)
}

// UnmarshalText reads 32 hexadecimal digits, with or without hyphens.
func (g *GUID) UnmarshalText(text []byte) error {
	b, err := hex.DecodeString(strings.ReplaceAll(string(text), "-", ""))
	if err != nil || len(b) != len(g) {
		return fmt.Errorf("%.40q is not a GUID", text)
	}
	*g = GUID(b)
	return nil
}

// referencesMax limits the references of a schema, with those of the schemas that it refers to.
const referencesMax = 10_000

// source returns a subject's schema together with all schemas that it refers to.
func (s *state) source(subject string, root *Schema) (*schema.Source, error) {
	r := resolver{state: s, sources: map[*Version]*schema.Source{}}
	return r.resolve(subject, root)
}

type resolver struct {
	*state
	sources    map[*Version]*schema.Source // an entry is nil while that version's references are being resolved
	references int
}

func (r *resolver) resolve(subject string, s *Schema) (*schema.Source, error) {
	if r.references += len(s.References); r.references > referencesMax {
		return nil, InvalidSchema.With("The schema has more than %d direct and indirect references.", referencesMax)
	}
	source := &schema.Source{Type: s.Type, Text: s.Text}
	for _, ref := range s.References {
		target := r.version(ref.target(subject))
		if target == nil {
			return nil, InvalidSchema.With("The reference %.200q names version %d of subject '%.200s', which does not exist; "+
				"register that schema first.", ref.Name, ref.Version, ref.Subject)
		}
		resolved, visited := r.sources[target]
		if visited && resolved == nil {
			return nil, InvalidSchema.With("Version %d of subject '%s' refers to itself.", target.Version, target.Subject)
		}
		if !visited {
			var err error
			r.sources[target] = nil
			if resolved, err = r.resolve(target.Subject, target.Schema); err != nil {
				return nil, err
			}
			resolved.Origin = fmt.Sprintf("version %d of subject '%s'", target.Version, target.Subject)
			r.sources[target] = resolved
		}
		source.References = append(source.References, schema.Reference{Name: ref.Name, Source: resolved})
	}
	return source, nil
}

// Source returns the text of a version that the service has returned, with its references resolved.
func (s *Service) Source(v Version) (*schema.Source, error) {
	state := View{s}.lock()
	defer View{s}.unlock()
	source, err := state.source(v.Subject, v.Schema)
	if err != nil {
		return nil, err
	}
	source.Memory = s.memory
	return source, nil
}

// parse parses a stored version. The caller must hold a slot of Service.parsing.
func (v View) parse(stored Version) (schema.Schema, error) {
	source, err := v.s.Source(stored)
	if err != nil {
		return nil, err
	}
	source.Stored = true
	return v.s.opts.Parse(source)
}

// Format returns the text of a version in a format of the REST API, such as "serialized". A format
// that the schema's type does not have gives the stored text, as in Confluent's registry.
func (s *Service) Format(ctx context.Context, v Version, format string) (string, error) {
	if format == "" {
		return v.Text, nil
	}
	if err := s.parsing.Acquire(ctx); err != nil {
		return "", err
	}
	defer s.parsing.Release()
	parsed, err := View{s}.parse(v)
	if err != nil {
		return "", InvalidSchema.With("The schema with the ID %d cannot be converted: %v", v.ID, err)
	}
	if format == "default" {
		return parsed.Canonical(), nil
	} else if text, ok := parsed.Format(format); ok {
		return text, nil
	}
	return v.Text, nil
}
