package schemaapi

import (
	"cmp"
	"slices"
	"strconv"

	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
)

// This file has the routes below /schemas.

// byID returns the version with the ID in the path.
func (c *call) byID() (schemas.Version, error) {
	id, err := strconv.ParseInt(c.args[0], 10, 32)
	if err != nil {
		return schemas.Version{}, schemas.SchemaNotFound.With("Schema %.40s not found: an ID is a number", c.args[0])
	}
	v, err := c.registry.ByID(c.ctx, int32(id), schemas.Qualify(c.context, c.param("subject")), c.sees)
	if err != nil {
		return v, err
	}
	return v, c.requireUse(v)
}

func (c *call) getByID() error {
	v, err := c.byID()
	if err != nil {
		return err
	}
	var f fields
	if c.modern() && c.param("subject") != "" {
		f = withSubject | withVersion
	}
	if err := c.appendVersion(v, f); err != nil || !c.flag("fetchMaxId") {
		return err
	}
	return c.registry.Read(c.ctx, func(view schemas.View) error {
		c.out = append(c.out[:len(c.out)-1], `,"maxId":`...)
		c.out = append(strconv.AppendInt(c.out, int64(view.HighestID(v.Subject)), 10), '}')
		return nil
	})
}

func (c *call) getTextByID() error {
	v, err := c.byID()
	if err != nil {
		return err
	}
	return c.replyText(v)
}

// uses returns the schema versions that have the ID in the path and that the client may see.
func (c *call) uses() (uses []schemas.Version, err error) {
	v, err := c.byID()
	if err != nil {
		return nil, err
	}
	err = c.registry.Read(c.ctx, func(view schemas.View) error {
		uses = c.visible(view.Uses(v, c.flag("deleted")))
		return nil
	})
	return uses, err
}

func (c *call) getVersionsOfID() error {
	type use struct {
		Subject string `json:"subject"`
		Version int32  `json:"version"`
	}
	uses, err := c.uses()
	if err != nil {
		return err
	}
	return c.reply(paged(c, collect(uses, func(v schemas.Version) use { return use{v.Subject, v.Version} })))
}

func (c *call) getSubjectsOfID() error {
	uses, err := c.uses()
	if err != nil {
		return err
	}
	return c.reply(paged(c, collect(uses, func(v schemas.Version) string { return v.Subject })))
}

// collect returns one property of each version, and drops consecutive duplicates.
func collect[T comparable](versions []schemas.Version, property func(schemas.Version) T) []T {
	list := make([]T, len(versions))
	for i, v := range versions {
		list[i] = property(v)
	}
	return slices.Compact(list)
}

func (c *call) guid() (guid schemas.GUID, err error) {
	if err := guid.UnmarshalText([]byte(c.args[0])); err != nil {
		return guid, schemas.SchemaNotFound.With("Schema not found: %v", err)
	}
	return guid, nil
}

func (c *call) getByGUID() error {
	guid, err := c.guid()
	if err != nil {
		return err
	}
	v, err := c.registry.ByGUID(c.ctx, guid, c.sees)
	if err == nil {
		err = c.requireUse(v)
	}
	if err != nil {
		return err
	}
	return c.appendVersion(v, withGUID)
}

func (c *call) getIDsOfGUID() error {
	type id struct {
		Context string `json:"context"`
		ID      int32  `json:"id"`
	}
	guid, err := c.guid()
	if err != nil {
		return err
	}
	return c.registry.Read(c.ctx, func(view schemas.View) error {
		ids := collect(c.visible(view.WithGUID(guid)), func(v schemas.Version) id {
			context, _ := schemas.Split(v.Subject)
			return id{context, v.ID}
		})
		slices.SortFunc(ids, func(a, b id) int { return cmp.Or(cmp.Compare(a.Context, b.Context), cmp.Compare(a.ID, b.ID)) })
		return c.reply(slices.Compact(ids))
	})
}

func (c *call) getTypes() error {
	return c.reply([]schema.Type{schema.JSON, schema.Protobuf, schema.Avro})
}

func (c *call) getSchemas() error {
	var all []schemas.Version
	err := c.registry.Read(c.ctx, func(view schemas.View) error {
		all = c.visible(view.All(c.prefix(""), c.flag("deleted")))
		return nil
	})
	if err != nil {
		return err
	}
	if c.flag("latestOnly") {
		slices.Reverse(all)
		all = slices.CompactFunc(all, func(a, b schemas.Version) bool { return a.Subject == b.Subject })
		slices.Reverse(all)
	}
	if kind := c.param("ruleType"); kind != "" {
		all = slices.DeleteFunc(all, func(v schemas.Version) bool { return !v.RuleSet.HasType(kind) })
	}
	c.out = append(c.out, '[')
	for i, v := range paged(c, all) {
		if i > 0 {
			c.out = append(c.out, ',')
		}
		if most := c.api.opts.Memory.Scale(listMax); int64(len(c.out)) > most {
			return schemas.TooLarge.With("The list has more than %d MiB; read it in parts, with limit=%d and offset.", most>>20, i/2)
		}
		if err := c.appendVersion(v, withSubject|withVersion|withID); err != nil {
			return err
		}
	}
	c.out = append(c.out, ']')
	return nil
}
