package schemas

import (
	"cmp"
	"context"

	"chronik/internal/coord/schemas/schema"
)

// Writer changes a registry: a *Service, or a DryRun.
type Writer interface {
	Register(ctx context.Context, subject string, r Request) (v Version, added bool, err error)
	Delete(ctx context.Context, subject string, d Deletion) ([]int32, error)
	SetConfig(ctx context.Context, scope string, patch ConfigPatch) (Config, error)
	DeleteConfig(ctx context.Context, scope string) (Config, error)
	SetMode(ctx context.Context, scope string, mode Mode, force bool) error
	DeleteMode(ctx context.Context, scope string, recursive bool) (Mode, error)
	DeleteContext(ctx context.Context, context string) error
}

// DryRun is a Writer that returns the errors of the service, and changes nothing. It runs the
// leader's machine on this node's view, without a transaction.
type DryRun struct {
	Service *Service
	// Step skips the checks against the registry's content. It is set for a step of a plan, which
	// may depend on earlier steps that a dry run has not carried out.
	Step bool
}

// try returns an error if the registry accepts no changes, and otherwise the error of op. For a
// Step, it only checks the sizes of the given entries instead of running op.
func (d DryRun) try(ctx context.Context, op func(*machine) error, step ...entry) error {
	s := d.Service
	return s.Read(ctx, func(v View) error {
		if _, err := s.writable(ctx, true); CodeOf(err) != 0 {
			return err
		} else if err != nil {
			return unavailable(err)
		}
		limit := s.recordMax()
		m := &machine{recordMax: func() int { return limit }}
		if d.Step {
			return m.write(nil, step...)
		}
		m.state = v.lock()
		defer v.unlock()
		return op(m)
	})
}

// Register returns the version that the schema would get.
func (d DryRun) Register(ctx context.Context, subject string, r Request) (v Version, _ bool, err error) {
	if err := checkSubject(subject); err != nil {
		return v, false, err
	}
	var p *proposal
	var known *Version
	if !d.Step {
		err = d.Service.Read(ctx, func(view View) (err error) {
			p, known, err = view.prepare(ctx, subject, r)
			return err
		})
	} else if !r.Verbatim {
		if err = r.RuleSet.Check(); err == nil && !knownType(cmp.Or(r.Type, schema.Avro)) {
			err = InvalidSchema.With("The schema type %.40q is unknown; use AVRO, PROTOBUF or JSON.", r.Type)
		}
	}
	if err != nil || known != nil {
		return *cmp.Or(known, &v), false, err
	}
	v = Version{Subject: subject, Version: r.Version, ID: *cmp.Or(r.ID, new(int32)), Schema: &Schema{
		Type: cmp.Or(r.Type, schema.Avro), Text: r.Text, References: r.References, Metadata: r.Metadata, RuleSet: r.RuleSet,
	}}
	err = d.try(ctx, func(m *machine) (err error) {
		if v, err = m.register(nil, p); err == errChanged {
			err = unavailable(err)
		}
		return err
	}, versionEntry(v))
	return v, false, err
}

// Delete implements Writer.
func (d DryRun) Delete(ctx context.Context, subject string, del Deletion) (numbers []int32, err error) {
	numbers = []int32{del.Version}
	err = d.try(ctx, func(m *machine) (err error) {
		numbers, err = m.delete(nil, subject, del)
		return err
	})
	return numbers, err
}

// SetConfig implements Writer.
func (d DryRun) SetConfig(ctx context.Context, scope string, patch ConfigPatch) (c Config, err error) {
	if err = cmp.Or(checkScope(scope), patch.check()); err == nil {
		err = d.try(ctx, func(m *machine) (err error) {
			c, err = m.setConfig(nil, scope, patch)
			return err
		})
	}
	return c, err
}

// DeleteConfig implements Writer.
func (d DryRun) DeleteConfig(ctx context.Context, scope string) (c Config, err error) {
	err = d.try(ctx, func(m *machine) (err error) {
		c, err = m.deleteConfig(nil, scope)
		return err
	})
	return c, err
}

// SetMode implements Writer.
func (d DryRun) SetMode(ctx context.Context, scope string, mode Mode, force bool) error {
	if err := cmp.Or(checkScope(scope), mode.check(scope)); err != nil {
		return err
	}
	return d.try(ctx, func(m *machine) error { return m.setMode(nil, scope, mode, force) })
}

// DeleteMode implements Writer.
func (d DryRun) DeleteMode(ctx context.Context, scope string, recursive bool) (mode Mode, err error) {
	err = d.try(ctx, func(m *machine) (err error) {
		mode, err = m.deleteMode(nil, scope, recursive)
		return err
	})
	return mode, err
}

// DeleteContext implements Writer.
func (d DryRun) DeleteContext(ctx context.Context, context string) error {
	return d.try(ctx, func(m *machine) error { return m.deleteContext(nil, context) })
}
