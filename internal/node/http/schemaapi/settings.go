package schemaapi

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/coord/schemas"
)

// This file has the routes of configurations, modes and contexts, and those that describe the
// server.

// readSetting calls f with the subject or context that the path names. Any client may read a
// context's settings, because they also govern the subjects that the client can read.
func (c *call) readSetting(f func(v schemas.View, scope string, inherited bool) error) error {
	scope := c.scope()
	if _, name := schemas.Split(scope); name != "" {
		if err := c.require(acl.Describe, scope); err != nil {
			return err
		}
	}
	return c.registry.Read(c.ctx, func(v schemas.View) error { return f(v, scope, c.flag("defaultToGlobal")) })
}

// scopeText names the subject or context in the path for the audit log.
func (c *call) scopeText() string {
	if context, name := schemas.Split(c.scope()); name == "" {
		return "context " + context
	}
	return "subject " + c.scope()
}

func (c *call) getConfig() error {
	return c.readSetting(func(v schemas.View, scope string, inherited bool) error {
		config, err := v.Config(scope, inherited)
		return cmp.Or(err, c.reply(config))
	})
}

func (c *call) setConfig() error {
	patch := schemas.ConfigPatch{}
	if err := cmp.Or(c.decode(&patch), c.require(acl.AlterConfigs, c.scope())); err != nil {
		return err
	}
	// An alias redirects other clients' writes, so this client needs the permission on the target
	// too.
	if alias := patch.Alias(); alias != "" {
		context, _ := schemas.Split(c.scope())
		if err := c.require(acl.AlterConfigs, schemas.Qualify(context, alias)); err != nil {
			return err
		}
	}
	if level, ok := patch["compatibility"]; ok { // PUT has another name for compatibilityLevel
		patch["compatibilityLevel"] = level
	}
	config, err := c.writer().SetConfig(c.ctx, c.scope(), patch)
	what := "set " + strings.Join(slices.Sorted(maps.Keys(patch)), ", ")
	if level, ok := patch["compatibility"]; ok && len(patch) == 2 {
		what = "set compatibility=" + strings.Trim(string(level), `"`)
	}
	if err := c.audit(err, "%.300s for %s", what, c.scopeText()); err != nil {
		return err
	}
	response := struct {
		Level schemas.Level `json:"compatibility,omitempty"`
		schemas.Config
	}{config.Level, config}
	response.Config.Level = ""
	return c.reply(response)
}

func (c *call) deleteConfig() error {
	if err := c.require(acl.AlterConfigs, c.scope()); err != nil {
		return err
	}
	config, err := c.writer().DeleteConfig(c.ctx, c.scope())
	return cmp.Or(c.audit(err, "delete the configuration of %s", c.scopeText()), c.reply(config))
}

type modeBody struct {
	Mode schemas.Mode `json:"mode"`
}

func (c *call) getMode() error {
	return c.readSetting(func(v schemas.View, scope string, inherited bool) error {
		mode, err := v.Mode(scope, inherited)
		return cmp.Or(err, c.reply(modeBody{mode}))
	})
}

func (c *call) setMode() error {
	given := struct {
		Mode *schemas.Mode `json:"mode"`
	}{new(schemas.Mode)} // Mode becomes nil only if the body has an explicit null
	if err := cmp.Or(c.decode(&given), c.require(acl.AlterConfigs, c.scope())); err != nil {
		return err
	}
	if given.Mode == nil {
		if err := c.deleteMode(); err != nil && schemas.CodeOf(err) != schemas.SubjectNotFound { // SubjectNotFound means that no mode was set
			return err
		}
		return c.reply(given)
	}
	body := modeBody{schemas.Mode(strings.ToUpper(string(*given.Mode)))}
	if body.Mode == schemas.Import { // IDs are shared by all subjects, and importing the highest one would exhaust them
		if err := c.require(acl.AlterConfigs, ""); err != nil {
			return err
		}
	}
	err := c.writer().SetMode(c.ctx, c.scope(), body.Mode, c.flag("force"))
	return cmp.Or(c.audit(err, "set mode=%.40s for %s", body.Mode, c.scopeText()), c.reply(body))
}

func (c *call) deleteMode() error {
	if err := c.require(acl.AlterConfigs, c.scope()); err != nil {
		return err
	}
	mode, err := c.writer().DeleteMode(c.ctx, c.scope(), c.flag("recursive"))
	return cmp.Or(c.audit(err, "delete the mode of %s", c.scopeText()), c.reply(modeBody{mode}))
}

func (c *call) getContexts() error {
	prefix := c.param("contextPrefix")
	return c.registry.Read(c.ctx, func(v schemas.View) error {
		return c.reply(paged(c, slices.DeleteFunc(v.Contexts(), func(name string) bool { return !strings.HasPrefix(name, prefix) })))
	})
}

func (c *call) deleteContext() error {
	if err := c.require(acl.AlterConfigs, ""); err != nil {
		return err
	}
	name := contextName(c.args[0])
	c.status = http.StatusNoContent
	return c.audit(c.writer().DeleteContext(c.ctx, name), "delete context %s", name)
}

// getAssociations always responds that no subject is associated with a topic, so that serializers
// derive the subject from the topic's name.
func (c *call) getAssociations() error { return c.reply([]struct{}{}) }

func (c *call) getRoot() error { return c.reply(struct{}{}) }

func (c *call) getClusterID() error {
	clusters := map[string]string{"kafka-cluster": c.api.opts.ClusterID(), "schema-registry-cluster": "schema-registry"}
	return c.reply(map[string]any{"id": "", "scope": map[string]any{"path": []string{}, "clusters": clusters}})
}

func (c *call) getRelease() error { return c.reply(map[string]string{"version": c.api.opts.Version}) }
