package apply

import (
	"context"
	"fmt"
	"maps"

	"chronik/internal/cli/state"
	"chronik/internal/node/admin"
)

func (p *plan) planQuotas(ctx context.Context) error {
	if p.want.Quotas == nil {
		return nil
	}
	have, err := p.quotas(ctx)
	if err != nil {
		return err
	}
	all := maps.Clone(have)
	maps.Copy(all, p.want.Quotas)
	var items []item[admin.QuotaChange]
	for _, e := range state.Entities(all) {
		want, entry := p.want.Quotas[e], admin.QuotaChange{Entity: e}
		c := &change{Action: alter, Name: "quota of " + e.String(), place: want.Place}
		if have[e].Limits == nil {
			c.Action = create
		} else if want.Limits == nil {
			c.Action = remove
		}
		for _, key := range keys(have[e].Limits, want.Limits) {
			old, had := have[e].Limits[key]
			limit, wanted := want.Limits[key]
			if !wanted && !p.prune {
				p.kept = append(p.kept, key+" of "+e.String())
			} else if old != limit {
				entry.Limits = append(entry.Limits, admin.LimitChange{Key: key, Value: limit, Remove: !wanted})
				c.Details = append(c.Details, fmt.Sprintf("%s: %s -> %s", key, shown(state.Decimal(old), had), shown(state.Decimal(limit), wanted)))
				c.Deletes = c.Deletes || !wanted
			}
		}
		if len(entry.Limits) > 0 {
			items = append(items, item[admin.QuotaChange]{c, entry})
		}
	}
	addStep(p, items, admin.Client.AlterQuotas)
	return nil
}
