package schemas

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/coord/schemas/schema"
)

// reasonsMax is the number of reasons after which a check ends.
const reasonsMax = 20

// incompatibilities returns the reasons why a proposed schema is incompatible with earlier
// versions, which are sorted by version number. The caller must hold one of the slots that limit
// concurrent parsing.
func (v View) incompatibilities(ctx context.Context, p *proposal, earlier []Version) (reasons []string, err error) {
	level, group := p.config.Level, p.config.Group
	if level == "NONE" {
		return nil, nil
	}
	for _, old := range slices.Backward(earlier) {
		if group != "" && old.Metadata.property(group) != p.schema.Metadata.property(group) {
			continue
		}
		if err := v.s.giveWay(ctx); err != nil {
			return nil, err
		}
		found, err := v.compare(p, old)
		if err != nil {
			return nil, InvalidSchema.With("The schema cannot be compared with version %d of subject '%s': %v. "+
				"To register it unchecked, set the subject's compatibility to NONE.", old.Version, p.subject, err)
		}
		if reasons = append(reasons, found...); !level.transitive() || len(reasons) >= reasonsMax {
			break
		}
	}
	return reasons[:min(len(reasons), reasonsMax)], nil
}

func (v View) compare(p *proposal, old Version) (reasons []string, err error) {
	if old.Type != p.schema.Type {
		return []string{fmt.Sprintf("SCHEMA_TYPE_CHANGED: version %d is %s, and the new schema is %s. "+
			"To pass: use another subject, or set the compatibility to NONE.", old.Version, old.Type, p.schema.Type)}, nil
	}
	parsed, err := v.parse(old)
	if err != nil {
		return nil, err
	}
	return p.config.Compare(p.parsed, parsed, old.Version)
}

// Compare returns the reasons why next is incompatible with old, an earlier schema of the same type
// with the given version number.
func (c Config) Compare(next, old schema.Schema, version int32) (reasons []string, err error) {
	for _, d := range []struct {
		checked        bool
		reader, writer schema.Schema
		readerIsOld    bool
		words          string
	}{
		{c.Level.backward(), next, old, false, "the new schema cannot read data of version %d"},
		{c.Level.forward(), old, next, true, "version %d cannot read data of the new schema"},
	} {
		if !d.checked {
			continue
		}
		problems, err := d.reader.Reads(d.writer, schema.Options{Lenient: c.Policy == "LENIENT", ReaderIsOld: d.readerIsOld})
		if err != nil {
			return nil, err
		}
		for _, problem := range problems {
			reasons = append(reasons, explain(problem, fmt.Sprintf(d.words, version)))
		}
	}
	return reasons, nil
}

func explain(p schema.Problem, consequence string) string {
	where := p.Rule
	if p.Path != "" {
		where += " at " + p.Path
	}
	text := fmt.Sprintf("%s: %s: %s.", where, consequence, strings.TrimSuffix(p.Detail, "."))
	if p.Fix != "" {
		text += " To pass: " + strings.TrimSuffix(p.Fix, ".") + "."
	}
	return text
}

// Check returns why a schema is not compatible with a version of a subject, which may be Latest.
// With version 0 it makes the same checks as a registration.
func (v View) Check(ctx context.Context, subject string, version int32, r Request) (reasons []string, err error) {
	if err := v.s.parsing.Acquire(ctx); err != nil {
		return nil, err
	}
	defer v.s.parsing.Release()
	p, err := v.propose(subject, r)
	if err != nil {
		return nil, err
	}
	earlier := p.live()
	switch {
	case version == 0:
		if same, err := v.existing(ctx, p, false, toRegister); same != nil || err != nil {
			return nil, err
		}
	case version == Latest:
		earlier = earlier[max(0, len(earlier)-1):]
	default:
		if earlier = slices.DeleteFunc(earlier, func(e Version) bool { return e.Version != version }); len(earlier) == 0 {
			return nil, versionNotFound(version)
		}
	}
	if err := cmp.Or(p.broken, p.invalid); err != nil {
		return nil, err
	}
	return v.incompatibilities(ctx, p, earlier)
}
