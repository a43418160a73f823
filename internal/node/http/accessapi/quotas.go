package accessapi

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

func (a *API) getQuotas(r *web.Request) (any, error) {
	if _, err := r.KnownParameters(); err != nil {
		return nil, err
	}
	name := func(p metadata.QuotaPart) string {
		if p.Default {
			return "*"
		}
		return p.Name
	}
	v := api.QuotasView{Quotas: []api.QuotaView{}}
	for e, values := range a.Metadata.Image().Quotas().All() {
		v.Quotas = append(v.Quotas, api.QuotaView{User: name(e.User), Client: name(e.ClientID), IP: name(e.IP), Quotas: values})
	}
	return v, nil
}

func (a *API) changeQuotas(ctx context.Context, r *web.Request, body *api.QuotaChange) (api.ResultView, error) {
	if err := r.Needs(acl.AlterConfigs); err != nil {
		return api.ResultView{}, err
	}
	var entry kmsg.AlterClientQuotasRequestEntry
	for _, part := range [][2]string{{"user", body.User}, {"client-id", body.Client}, {"ip", body.IP}} {
		switch part[1] {
		case "":
		case "*":
			entry.Entity = append(entry.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: part[0]})
		default:
			entry.Entity = append(entry.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: part[0], Name: &part[1]})
		}
	}
	for _, key := range slices.Sorted(maps.Keys(body.Quotas)) {
		op := kmsg.AlterClientQuotasRequestEntryOp{Key: key, Remove: body.Quotas[key] == nil}
		if !op.Remove {
			op.Value = *body.Quotas[key]
		}
		entry.Ops = append(entry.Ops, op)
	}
	switch {
	case len(entry.Entity) == 0:
		return api.ResultView{}, web.RefuseField("user", "want a user, a client_id or an ip")
	case len(entry.Ops) == 0:
		return api.ResultView{}, web.RefuseField("quotas", "want at least one, such as producer_byte_rate")
	}
	req := kmsg.NewPtrAlterClientQuotasRequest()
	req.Entries, req.ValidateOnly = append(req.Entries, entry), r.DryRun
	result := r.CallHere(ctx, req).(*kmsg.AlterClientQuotasResponse).Entries[0]
	return api.ResultView{}, web.KafkaError(result.ErrorCode, result.ErrorMessage)
}
