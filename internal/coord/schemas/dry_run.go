package schemas

import (
	"cmp"
	"context"

	"chronik/internal/coord/schemas/schema"
)

// DryRun returns a Writer that returns the same errors as the service, and changes nothing. It runs
// the leader's machine on this node's view, without a transaction.
//
// With step, it skips the checks against the registry's content. That is for a step of a plan,
// which may depend on earlier steps that the dry run has not carried out.
func (s *Service) DryRun(step bool) Writer { return Writer{s: s, dryRun: true, step: step} }

// check returns an error if the registry accepts no changes, and otherwise the error of op. For a
// step, it only checks the sizes of the given entries instead of running op.
func (w Writer) check(ctx context.Context, op func(*machine) error, step ...entry) error {
	s := w.s
	return s.Read(ctx, func(v View) error {
		if _, err := s.writable(ctx, true); CodeOf(err) != 0 {
			return err
		} else if err != nil {
			return unavailable(err)
		}
		limit := s.recordMax()
		m := &machine{recordMax: func() int { return limit }}
		if w.step {
			return m.write(nil, step...)
		}
		m.state = v.lock()
		defer v.unlock()
		return op(m)
	})
}

// checkRegistration returns the version that the schema would get.
func (w Writer) checkRegistration(ctx context.Context, subject string, r Request) (v Version, err error) {
	var p *proposal
	var known *Version
	if !w.step {
		err = w.s.Read(ctx, func(view View) (err error) {
			p, known, err = view.prepare(ctx, subject, r)
			return err
		})
	} else if !r.Verbatim {
		if err = r.RuleSet.Check(); err == nil && !knownType(cmp.Or(r.Type, schema.Avro)) {
			err = InvalidSchema.With("The schema type %.40q is unknown; use AVRO, PROTOBUF or JSON.", r.Type)
		}
	}
	if err != nil || known != nil {
		return *cmp.Or(known, &v), err
	}
	v = Version{Subject: subject, Version: r.Version, ID: *cmp.Or(r.ID, new(int32)), Schema: &Schema{
		Type: cmp.Or(r.Type, schema.Avro), Text: r.Text, References: r.References, Metadata: r.Metadata, RuleSet: r.RuleSet,
	}}
	err = w.check(ctx, func(m *machine) (err error) {
		if v, err = m.register(nil, p); err == errChanged {
			err = unavailable(err)
		}
		return err
	}, versionEntry(v))
	return v, err
}
