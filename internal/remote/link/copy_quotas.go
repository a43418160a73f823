package link

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
)

type quotas map[metadata.QuotaEntity]map[string]float64

// quotas returns the source's quotas, and adds those of unknown entities to left.
func (s *Source) quotas(ctx context.Context, left tally) (quotas, error) {
	ctx, cancel := context.WithTimeout(ctx, requestMax)
	defer cancel()
	resp, err := kmsg.NewPtrDescribeClientQuotasRequest().RequestWith(ctx, s.Client) // no filter matches all
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, s.whyFailed(ctx, kmsg.DescribeClientQuotas, "DESCRIBE_CONFIGS", err)
	}
	all := quotas{}
entries:
	for _, entry := range resp.Entries {
		var e metadata.QuotaEntity
		for _, c := range entry.Entity {
			part := map[string]*metadata.QuotaPart{"user": &e.User, "client-id": &e.ClientID, "ip": &e.IP}[c.Type]
			switch {
			case part == nil:
				left.add("this cluster has no such type of entity", c.Type)
				continue entries
			case c.Name == nil:
				part.Default = true
			case *c.Name == "":
				left.add("a name cannot be empty here", c.Type)
				continue entries
			default:
				part.Name = *c.Name
			}
		}
		if addr, err := netip.ParseAddr(e.IP.Name); err == nil {
			e.IP.Name = addr.Unmap().String()
		}
		all[e] = map[string]float64{}
		for _, v := range entry.Values {
			all[e][v.Key] = v.Value
		}
	}
	return all, nil
}

func (c *copier) copyQuotas(ctx context.Context, _ *ownership) (found findings, err error) {
	left := tally{}
	theirs, err := c.source.quotas(ctx, left)
	if err != nil {
		return unreadable(partQuotas, err), nil
	}
	e := newOwnership(c.o.Store.Image(), c.link, nil)
	change, next := planQuotas(e, theirs, left)
	found.addAll(Warning, partQuotas, "not copied, because %s: %s", left)
	return found, c.commitAccess(ctx, e, change, next)
}

func hashQuota(e metadata.QuotaEntity, key string, value float64) [8]byte {
	return hashOf(e.User.Name, e.ClientID.Name, e.IP.Name, fmt.Sprint(e.User.Default, e.ClientID.Default, e.IP.Default),
		key, strconv.FormatFloat(value, 'g', -1, 64))
}

// planQuotas adds the quotas that this cluster lacks, and updates those that the link has created.
// Once a cutover has begun it only adds, because an operator may lower a quota at the source to
// stop its producers.
func planQuotas(e *ownership, theirs quotas, left tally) (change metadata.CopyAccess, next ledger) {
	copied, ours := e.ledger(partQuotas), e.img.Quotas()
	next, values := ledger{}, map[metadata.QuotaEntity]map[string]*float64{}
	set := func(entity metadata.QuotaEntity, key string, value *float64) {
		if values[entity] == nil {
			values[entity] = map[string]*float64{}
		}
		values[entity][key] = value
	}
	for entity, keys := range theirs {
		for key, value := range keys {
			old, exists := ours.Of(entity)[key]
			hash, name := hashQuota(entity, key, value), fmt.Sprintf("%s=%s of %s", key, strconv.FormatFloat(value, 'f', -1, 64), entity)
			switch err := decide.CheckQuota(metadata.QuotaChange{Entity: entity, Values: map[string]*float64{key: &value}}); {
			case copied[hash]:
				next[hash] = true
			case exists && old == value:
			case err != nil:
				left.add(err.Error(), name)
			case exists && (e.moved || !copied[hashQuota(entity, key, old)]):
				left.add("this cluster has another value", name)
			case !exists && e.shared() && entity.User.Name+entity.ClientID.Name+entity.IP.Name == "":
				left.add("defaults would apply to this cluster's own clients", name)
			default:
				next[hash] = true
				set(entity, key, &value)
			}
		}
	}
	for entity, keys := range ours.All() {
		for key, value := range keys {
			hash := hashQuota(entity, key, value)
			if _, there := theirs[entity][key]; !copied[hash] || values[entity][key] != nil {
				continue
			} else if there || e.moved {
				next[hash] = true
			} else {
				set(entity, key, nil)
			}
		}
	}
	change.Kind = partQuotas
	for _, entity := range slices.SortedFunc(maps.Keys(values), metadata.CompareEntities) {
		change.Quotas = append(change.Quotas, metadata.QuotaChange{Entity: entity, Values: values[entity]})
	}
	return change, next
}
