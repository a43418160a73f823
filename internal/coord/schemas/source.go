package schemas

import (
	"context"
	"fmt"

	"chronik/internal/coord/schemas/schema"
)

// referencesMax limits the references of a schema, with those of the schemas that it refers to.
const referencesMax = 10_000

// source returns a schema of a subject with all that it refers to.
func (s *state) source(subject string, root *Schema) (*schema.Source, error) {
	r := resolver{state: s, sources: map[*Version]*schema.Source{}}
	return r.resolve(subject, root)
}

type resolver struct {
	*state
	sources    map[*Version]*schema.Source // nil while the version's references are resolved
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
	return state.source(v.Subject, v.Schema)
}

// parse parses a stored version. The caller has a slot for parsing.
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
