package accessapi

import (
	"context"
	"maps"
	"slices"

	"chronik/internal/base/acl"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

func (a *API) getQuotas(r *web.Request) (any, error) {
	if _, err := r.KnownParameters(); err != nil {
		return nil, err
	}
	v := api.QuotasView{Quotas: []api.QuotaView{}}
	for e, values := range a.Metadata.Image().Quotas().All() {
		v.Quotas = append(v.Quotas, admin.Quota{Entity: e, Limits: values}.View())
	}
	return v, nil
}

func (a *API) changeQuotas(ctx context.Context, r *web.Request, body *api.QuotaChange) (api.ResultView, error) {
	if err := r.Needs(acl.AlterConfigs); err != nil {
		return api.ResultView{}, err
	}
	change := admin.QuotaChange{Entity: admin.Entity(body.User, body.Client, body.IP)}
	for _, key := range slices.Sorted(maps.Keys(body.Quotas)) {
		op := admin.LimitChange{Key: key, Remove: body.Quotas[key] == nil}
		if !op.Remove {
			op.Value = *body.Quotas[key]
		}
		change.Limits = append(change.Limits, op)
	}
	switch {
	case body.User+body.Client+body.IP == "":
		return api.ResultView{}, web.RefuseField("user", "want a user, a client_id or an ip")
	case len(change.Limits) == 0:
		return api.ResultView{}, web.RefuseField("quotas", "want at least one, such as producer_byte_rate")
	}
	return api.ResultView{}, admin.First(r.Admin().AlterQuotas(ctx, change))
}
