package kafkaapi

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// quotaTypes are Kafka's names of the parts of a quota's entity.
var quotaTypes = []string{"user", "client-id", "ip"}

// quotaPart returns the entity's part of the given type, nil for an unknown type.
func quotaPart(e *metadata.QuotaEntity, entityType string) *metadata.QuotaPart {
	switch entityType {
	case "user":
		return &e.User
	case "client-id":
		return &e.ClientID
	case "ip":
		return &e.IP
	}
	return nil
}

// describeClientQuotas (key 48, KIP-546).
//
//	1   flexible
func (h *Handlers) describeClientQuotas(ctx context.Context, r *Request,
	req *kmsg.DescribeClientQuotasRequest, resp *kmsg.DescribeClientQuotasResponse) {
	err := cmp.Or(r.access.checkCluster(acl.DescribeConfigs), checkQuotaFilter(req.Components))
	if err == nil {
		err = h.barrier(ctx) // a quota that another node accepted must be in the response
	}
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
		return
	}
	resp.Entries = []kmsg.DescribeClientQuotasResponseEntry{}
	for e, values := range h.Store.Image().Quotas().All() {
		if !matchesQuota(req, e) {
			continue
		}
		entry := kmsg.NewDescribeClientQuotasResponseEntry()
		for _, name := range quotaTypes {
			if part := quotaPart(&e, name); !part.Absent() {
				entry.Entity = append(entry.Entity, kmsg.DescribeClientQuotasResponseEntryEntity{Type: name, Name: orNull(part.Name)})
			}
		}
		for _, key := range slices.Sorted(maps.Keys(values)) {
			entry.Values = append(entry.Values, kmsg.DescribeClientQuotasResponseEntryValue{Key: key, Value: values[key]})
		}
		resp.Entries = append(resp.Entries, entry)
	}
}

func checkQuotaFilter(components []kmsg.DescribeClientQuotasRequestComponent) error {
	seen := map[string]bool{}
	for _, c := range components {
		switch {
		case c.EntityType == "":
			return kafka.ErrInvalidRequest.With("Invalid empty entity type.")
		case seen[c.EntityType]:
			return kafka.ErrInvalidRequest.With("Entity type %s cannot appear more than once in the filter.", c.EntityType)
		case !slices.Contains(quotaTypes, c.EntityType):
			return kafka.ErrUnsupportedVersion.With("Unsupported entity type %.100s", c.EntityType)
		case c.MatchType < kmsg.QuotasMatchTypeExact || c.MatchType > kmsg.QuotasMatchTypeAny:
			return kafka.ErrInvalidRequest.With("Unknown match type %d", c.MatchType)
		case (c.MatchType == kmsg.QuotasMatchTypeExact) != (c.Match != nil):
			return kafka.ErrInvalidRequest.With("a component with match type %s must have a name if it is EXACT, and only then", c.MatchType)
		}
		seen[c.EntityType] = true
	}
	if seen["ip"] && len(seen) > 1 {
		return kafka.ErrInvalidRequest.With("Invalid entity filter component combination. " +
			"IP filter component should not be used with user or clientId filter component.")
	}
	return nil
}

// matchesQuota reports whether the entity has all parts of the filter and, if the filter is strict,
// no other parts.
func matchesQuota(req *kmsg.DescribeClientQuotasRequest, e metadata.QuotaEntity) bool {
	parts := 0
	for _, name := range quotaTypes {
		if !quotaPart(&e, name).Absent() {
			parts++
		}
	}
	for _, c := range req.Components {
		part := quotaPart(&e, c.EntityType)
		switch {
		case part.Absent(), c.MatchType == kmsg.QuotasMatchTypeDefault && !part.Default,
			c.MatchType == kmsg.QuotasMatchTypeExact && part.Name != *c.Match && part.Name != quotaName(c.EntityType, *c.Match):
			return false
		}
	}
	return !req.Strict || parts == len(req.Components)
}

// quotaName returns a name in the form in which it is compared with connections: an IP address gets
// its canonical spelling.
func quotaName(entityType, name string) string {
	if entityType == "ip" {
		if addr, err := netip.ParseAddr(name); err == nil {
			return addr.Unmap().String()
		}
	}
	return name
}

// alterClientQuotas (key 49, KIP-546).
//
//	1   flexible
func (h *Handlers) alterClientQuotas(ctx context.Context, r *Request, req *kmsg.AlterClientQuotasRequest, resp *kmsg.AlterClientQuotasResponse) {
	cmd := metadata.ChangeQuotas{Reason: reason(r, "AlterClientQuotas")}
	refused := r.access.checkCluster(acl.AlterConfigs)
	errs := make([]error, len(req.Entries))
	var at []int // index in req.Entries of each element of cmd.Changes
	for i := range req.Entries {
		change, err := quotaChange(h.Store.Image().Quotas(), &req.Entries[i])
		if errs[i] = cmp.Or(refused, err); errs[i] == nil {
			cmd.Changes, at = append(cmd.Changes, change), append(at, i)
		}
	}
	if len(at) > 0 {
		ctx, cancel := h.within(ctx, alterConfigsMillis)
		defer cancel()
		results, err := h.Store.ChangeQuotas(ctx, cmd, req.ValidateOnly)
		err = h.clientError("change quotas", err)
		for n, i := range at {
			if errs[i] = err; err == nil {
				errs[i] = results[n]
			}
		}
	}
	for i, entry := range req.Entries {
		row := kmsg.AlterClientQuotasResponseEntry{ErrorCode: kafka.CodeOf(errs[i]), ErrorMessage: kafka.Message(errs[i])}
		for _, e := range entry.Entity {
			row.Entity = append(row.Entity, kmsg.AlterClientQuotasResponseEntryEntity{Type: e.Type, Name: e.Name})
		}
		resp.Entries = append(resp.Entries, row)
	}
}

func quotaChange(quotas *metadata.Quotas, entry *kmsg.AlterClientQuotasRequestEntry) (metadata.QuotaChange, error) {
	c := metadata.QuotaChange{Values: map[string]*float64{}}
	for _, e := range entry.Entity {
		part := quotaPart(&c.Entity, e.Type)
		switch {
		case part == nil:
			return c, kafka.ErrInvalidRequest.With("Unhandled client quota entity type: %.100s", e.Type)
		case !part.Absent():
			return c, kafka.ErrInvalidRequest.With("Invalid client quota entity, duplicate entity entry %s", e.Type)
		case e.Name != nil && *e.Name == "":
			return c, kafka.ErrInvalidRequest.With("Empty %s not supported", e.Type)
		case e.Name == nil:
			part.Default = true
		default:
			if part.Name = *e.Name; quotas.Of(c.Entity) == nil { // otherwise a quota already exists with this spelling
				part.Name = quotaName(e.Type, *e.Name)
			}
		}
	}
	for _, o := range entry.Ops {
		if _, twice := c.Values[o.Key]; twice {
			return c, kafka.ErrInvalidRequest.With("Duplicate quota key %.100s not updating quota for this entity %s", o.Key, c.Entity)
		}
		if c.Values[o.Key] = nil; !o.Remove {
			c.Values[o.Key] = &o.Value
		}
	}
	return c, nil
}
