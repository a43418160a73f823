package schemaapi

import (
	"encoding/json"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/coord/schemas"
)

// This file has the routes below /subjects and /compatibility.

func (c *call) getSubjects() error {
	onlyDeleted := c.flag("deletedOnly")
	return c.registry.Read(c.ctx, func(v schemas.View) error {
		all := v.All(c.prefix(schemas.AllContexts), onlyDeleted || c.flag("deleted"))
		live := map[string]bool{}
		for _, version := range all {
			if onlyDeleted && !version.Deleted {
				live[version.Subject] = true
			}
		}
		subjects := collect(all, func(v schemas.Version) string { return v.Subject })
		return c.reply(paged(c, slices.DeleteFunc(subjects, func(s string) bool { return live[s] || !c.sees(s) })))
	})
}

func (c *call) getVersions() error {
	onlyDeleted, negative := c.flag("deletedOnly"), c.flag("deletedAsNegative")
	return c.read(false, func(v schemas.View, subject string) error {
		all, err := v.Versions(subject, onlyDeleted || negative || c.flag("deleted"))
		if err != nil {
			return err
		}
		all = slices.DeleteFunc(all, func(v schemas.Version) bool { return onlyDeleted && !negative && !v.Deleted })
		return c.reply(paged(c, collect(all, func(v schemas.Version) int32 {
			if negative && v.Deleted {
				return -v.Version
			}
			return v.Version
		})))
	})
}

// withVersion calls f with the version in the path.
func (c *call) withVersion(deleted bool, f func(schemas.View, schemas.Version) error) error {
	number, err := c.version()
	if err != nil {
		return err
	}
	return c.read(true, func(v schemas.View, subject string) error {
		found, err := v.Version(subject, number, deleted)
		if err != nil {
			return err
		}
		return f(v, found)
	})
}

func (c *call) getVersion() error {
	return c.withVersion(c.flag("deleted"), func(_ schemas.View, v schemas.Version) error {
		return c.appendVersion(v, withSubject|withVersion|withID)
	})
}

func (c *call) getText() error {
	return c.withVersion(c.flag("deleted"), func(_ schemas.View, v schemas.Version) error { return c.replyText(v) })
}

func (c *call) getReferrers() error {
	return c.withVersion(true, func(view schemas.View, v schemas.Version) error {
		ids := collect(view.Referrers(v, c.flag("deleted")), func(v schemas.Version) int32 { return v.ID })
		slices.Sort(ids)
		return c.reply(paged(c, slices.Compact(ids)))
	})
}

func (c *call) getByMetadata() error {
	query := c.r.URL.Query()
	keys, values := query["key"], query["value"]
	if len(keys) != len(values) {
		return badRequest.With("The request has %d keys and %d values; give a value for each key.", len(keys), len(values))
	}
	matches := func(m *schemas.Metadata) bool {
		for i, key := range keys {
			if value, ok := m.Properties[key]; !ok || value != values[i] {
				return false
			}
		}
		return true
	}
	return c.read(false, func(v schemas.View, subject string) error {
		all, err := v.Versions(subject, c.flag("deleted"))
		if err != nil {
			return err
		}
		for _, found := range slices.Backward(all) {
			if found.Metadata != nil && matches(found.Metadata) {
				return c.appendVersion(found, withSubject|withVersion|withID)
			}
		}
		return schemas.SchemaNotFound.With("Schema not found")
	})
}

// request returns the schema in the body.
func (c *call) request() (schemas.Request, error) {
	var body struct {
		schemas.Request
		TagsToAdd     []json.RawMessage `json:"schemaTagsToAdd"`
		TagsToRemove  []json.RawMessage `json:"schemaTagsToRemove"`
		PropagateTags bool              `json:"propagateSchemaTags"`
	}
	if err := c.decode(&body); err != nil {
		return body.Request, err
	}
	if len(body.TagsToAdd)+len(body.TagsToRemove) > 0 || body.PropagateTags {
		return body.Request, schemas.InvalidSchema.With("The registry does not edit the tags in a schema; " +
			"write them into the schema's text, or into metadata.tags.")
	}
	body.Normalize = c.flag("normalize")
	// Releases of the JavaScript client before 2026 can be recognized only by the name of their
	// HTTP library.
	body.SkipsEntries = strings.HasPrefix(c.r.Header.Get("Confluent-Client-Version"), "javascript/") ||
		strings.HasPrefix(c.r.UserAgent(), "axios/")
	return body.Request, nil
}

func (c *call) register() error {
	r, err := c.request()
	if err != nil {
		return err
	}
	subject, err := c.subjectFor(acl.Write)
	if err == nil {
		err = c.requireReferences(subject, &r)
	}
	if err != nil {
		return err
	}
	v, added, err := c.writer().Register(c.ctx, subject, r)
	if err != nil {
		return c.audit(err, "register a schema in subject %s", subject)
	}
	if added { // every serializer registers its schema again when it starts
		_ = c.audit(nil, "register version %d of subject %s with the ID %d", v.Version, subject, v.ID)
	}
	if c.modern() {
		return c.appendVersion(v, withVersion|withID)
	}
	return c.reply(map[string]int32{"id": v.ID})
}

func (c *call) lookUp() error {
	r, err := c.request()
	if err != nil {
		return err
	}
	return c.read(true, func(v schemas.View, subject string) error {
		if err := c.requireReferences(subject, &r); err != nil {
			return err
		}
		found, err := v.Lookup(c.ctx, subject, r, c.flag("deleted"))
		if err != nil {
			return err
		}
		return c.appendVersion(found, withSubject|withVersion|withID)
	})
}

func (c *call) check() error {
	r, err := c.request()
	var number int32
	if err == nil && c.argCount == 2 {
		number, err = c.version()
	}
	if err != nil {
		return err
	}
	var reasons []string
	err = c.read(false, func(v schemas.View, subject string) (err error) {
		if err = c.requireReferences(subject, &r); err == nil {
			reasons, err = v.Check(c.ctx, subject, number, r)
		}
		return err
	})
	verbose := c.flag("verbose")
	if verbose && schemas.CodeOf(err) == schemas.InvalidSchema {
		reasons, err = []string{err.Error()}, nil
	}
	if err != nil {
		return err
	}
	result := map[string]any{"is_compatible": len(reasons) == 0}
	if verbose {
		result["messages"] = append([]string{}, reasons...)
	}
	return c.reply(result)
}

func (c *call) deleteSubject() error {
	numbers, err := c.delete(0, "all versions")
	if err != nil {
		return err
	}
	return c.reply(numbers)
}

func (c *call) deleteVersion() error {
	number, err := c.version()
	if err != nil {
		return err
	}
	numbers, err := c.delete(number, "version "+c.args[1])
	if err != nil {
		return err
	}
	return c.reply(numbers[0])
}

func (c *call) delete(number int32, what string) ([]int32, error) {
	subject, err := c.subjectFor(acl.Delete)
	if err != nil {
		return nil, err
	}
	d, how := schemas.Deletion{Version: number, Permanent: c.flag("permanent"), Verbatim: c.flag("verbatim")}, "softly"
	if d.Permanent {
		how = "permanently"
		if c.flag("force") {
			how += ", by force"
		} else {
			err = c.registry.CheckUnused(c.ctx, subject, number, c.seesTopic)
			c.warning = schemas.UncheckedRecords
		}
	}
	var numbers []int32
	if err == nil {
		numbers, err = c.writer().Delete(c.ctx, subject, d)
	}
	return numbers, c.audit(err, "delete %s of subject %s %s", what, subject, how)
}
