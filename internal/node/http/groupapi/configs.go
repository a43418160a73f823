package groupapi

import (
	"context"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

func (a *API) configRoutes() []web.Route {
	return []web.Route{
		{
			Pattern: "GET /v1/group-configs/{group...}", Access: web.KafkaLogin, Purpose: "reading the configuration",
			Pool: web.Reads, Needs: []web.Need{web.OnGroup(acl.DescribeConfigs)},
			Handle: func(r *web.Request) (any, error) {
				return r.Admin().Keys(r.Context(), admin.Group, r.PathValue("group"))
			},
		},
		web.Change("PATCH /v1/group-configs/{group...}", a.changeConfig).Needing(web.OnGroup(acl.AlterConfigs)),
	}
}

func (a *API) changeConfig(ctx context.Context, r *web.Request, body *api.ConfigChange) (v api.ResultView, err error) {
	name := r.PathValue("group")
	before := a.Metadata.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: name})
	if err := web.CheckKeys(body.Config, before, config.CheckGroupKey); err != nil {
		return v, err
	}
	if !r.Client.May(acl.DescribeConfigs, acl.Group, name) { // the notes would reveal the values
		before = nil
	}
	asking, cancel := context.WithTimeout(ctx, groupsWait)
	defer cancel()
	client, after := a.adminOf(r, name), admin.Applied(before, body.Config)
	v.Notes = client.GroupConfigNotes(asking, admin.Setting(admin.Group, name, body.Config), before, after)
	if loss := client.HoldLoss(asking, name, before, after); loss != "" {
		v.Notes = append(v.Notes, loss)
	}
	return v, r.Admin().SetConfig(ctx, admin.Group, name, body.Config)
}
