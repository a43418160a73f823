package schemaapi

import (
	"fmt"
	"slices"

	"chronik/internal/base/acl"
	"chronik/internal/coord/schemas"
)

func (c *call) require(o acl.Operation, scope string) error {
	resource, name := schemas.ResourceOf(scope)
	if err := c.client.Require(o, resource, name); err != nil {
		return forbidden.With("%v", err)
	}
	return nil
}

// sees reports whether the client may read a subject.
func (c *call) sees(subject string) bool {
	resource, name := schemas.ResourceOf(subject)
	return c.client.May(acl.Describe, resource, name)
}

func (c *call) seesTopic(name string) bool { return c.client.May(acl.Describe, acl.Topic, name) }

func (c *call) visible(versions []schemas.Version) []schemas.Version {
	return slices.DeleteFunc(versions, func(v schemas.Version) bool { return !c.sees(v.Subject) })
}

// requireUse checks that the client may see a version that it has looked up by ID. The error does
// not reveal the subject.
func (c *call) requireUse(v schemas.Version) error {
	if c.require(acl.Describe, v.Subject) != nil {
		return forbidden.With("To read the schema %s, the client needs the permission DESCRIBE on a topic whose subject has it.", c.args[0])
	}
	return nil
}

// requireReferences checks the subjects that a schema refers to, since errors quote their content.
func (c *call) requireReferences(subject string, r *schemas.Request) error {
	context, _ := schemas.Split(subject)
	for _, ref := range r.References {
		if err := c.require(acl.Describe, schemas.Qualify(context, ref.Subject)); err != nil {
			return err
		}
	}
	return nil
}

// read calls f with the subject in the path, if the client may read it. If anywhere is set, the
// subject may be in another context.
func (c *call) read(anywhere bool, f func(v schemas.View, subject string) error) error {
	return c.registry.Read(c.ctx, func(v schemas.View) error {
		subject := v.Resolve(c.scope())
		if anywhere {
			if other := v.Locate(subject); c.sees(other) {
				subject = other
			}
		}
		if err := c.require(acl.Describe, subject); err != nil {
			return err
		}
		return f(v, subject)
	})
}

// subjectFor returns the subject in the path, or an error if the client lacks the permission on it.
func (c *call) subjectFor(o acl.Operation) (subject string, err error) {
	err = c.registry.Read(c.ctx, func(v schemas.View) error {
		subject = v.Resolve(c.scope())
		return c.require(o, subject)
	})
	return subject, err
}

// audit records a change and its error in the audit log, and returns that error.
func (c *call) audit(result error, format string, args ...any) error {
	if c.dryRun != "" {
		return result
	}
	code := 0
	if result != nil {
		code = int(errorOf(result).Code)
	}
	c.client.Changed(fmt.Sprintf("%.1500s", fmt.Sprintf(format, args...)), code)
	return result
}
