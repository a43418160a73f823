package metadata

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/metadata/tree"
)

// The keys of client quotas.
const (
	ProducerByteRateQuota       = "producer_byte_rate"
	ConsumerByteRateQuota       = "consumer_byte_rate"
	RequestPercentageQuota      = "request_percentage"
	ControllerMutationRateQuota = "controller_mutation_rate"
	ConnectionCreationRateQuota = "connection_creation_rate" // applies only to IP addresses
)

// QuotaPart is the user, client ID or address of a QuotaEntity. It is a specific name, or the
// default for all names without their own quota, or absent.
type QuotaPart struct {
	Name    string
	Default bool
}

// Absent reports whether the entity lacks this part.
func (p QuotaPart) Absent() bool { return p == QuotaPart{} }

// QuotaEntity names the clients that quotas apply to: a user, a client ID, both, or an IP address.
type QuotaEntity struct{ User, ClientID, IP QuotaPart }

// String returns the entity for messages, for example "user alice, default client-id".
func (e QuotaEntity) String() string {
	var parts []string
	for _, p := range []struct {
		kind string
		QuotaPart
	}{{"user", e.User}, {"client-id", e.ClientID}, {"ip", e.IP}} {
		switch {
		case p.Default:
			parts = append(parts, "default "+p.kind)
		case p.Name != "":
			parts = append(parts, p.kind+" "+p.Name)
		}
	}
	return strings.Join(parts, ", ")
}

// Quotas are the client quotas of an Image. They are immutable; images share them until a quota
// changes, so that callers can compare the pointer.
type Quotas struct {
	entities tree.Map[QuotaEntity, map[string]float64] // the quotas of each entity, by key; no map is empty
}

var noQuotas = &Quotas{tree.New[QuotaEntity, map[string]float64](CompareEntities)}

// CompareEntities orders entities by user, client ID and address, defaults first.
func CompareEntities(a, b QuotaEntity) int {
	part := func(a, b QuotaPart) int {
		if a.Default != b.Default {
			if a.Default {
				return -1
			}
			return 1
		}
		return strings.Compare(a.Name, b.Name)
	}
	return cmp.Or(part(a.User, b.User), part(a.ClientID, b.ClientID), part(a.IP, b.IP))
}

// Quotas returns the client quotas.
func (img *Image) Quotas() *Quotas { return img.quotas }

// Len returns the number of entities that have quotas.
func (q *Quotas) Len() int { return tree.Len(q.entities) }

// Of returns the quotas of exactly that entity by key; the map must not be changed.
func (q *Quotas) Of(e QuotaEntity) map[string]float64 {
	values, _ := tree.Get(q.entities, e)
	return values
}

// All yields the entities that have quotas, sorted.
func (q *Quotas) All() iter.Seq2[QuotaEntity, map[string]float64] { return tree.All(q.entities) }

// Client returns the quota of a key for a client, from the most specific entity that has the key
// (KIP-546), and this entity. ok is false if there is no quota.
func (q *Quotas) Client(key, user, clientID string) (value float64, e QuotaEntity, ok bool) {
	if q.Len() == 0 {
		return 0, QuotaEntity{}, false
	}
	u, c, all := QuotaPart{Name: user}, QuotaPart{Name: clientID}, QuotaPart{Default: true}
	if user == "" { // a certificate without a subject gives an empty user name
		u = all
	}
	if clientID == "" { // without this, the client ID would count as absent, and the user's quota would win
		c = all
	}
	for _, e := range [...]QuotaEntity{{User: u, ClientID: c}, {User: u, ClientID: all},
		{User: u}, {User: all, ClientID: c}, {User: all, ClientID: all}, {User: all},
		{ClientID: c}, {ClientID: all}} {
		if value, ok := q.Of(e)[key]; ok {
			return value, e, true
		}
	}
	return 0, QuotaEntity{}, false
}

// QuotaMessage converts the quotas of an entity. A nil value is a removed key.
func QuotaMessage(e QuotaEntity, values map[string]*float64) *pb.QuotaChanged {
	m := &pb.QuotaChanged{Entity: &pb.QuotaEntity{User: e.User.Name, DefaultUser: e.User.Default, ClientId: e.ClientID.Name,
		DefaultClientId: e.ClientID.Default, Ip: e.IP.Name, DefaultIp: e.IP.Default}}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if value := values[key]; value == nil {
			m.Removed = append(m.Removed, key)
		} else {
			m.Set = append(m.Set, &pb.QuotaValue{Key: key, Value: *value})
		}
	}
	return m
}

// QuotaOf is the inverse of QuotaMessage.
func QuotaOf(m *pb.QuotaChanged) (QuotaEntity, map[string]*float64) {
	e := m.GetEntity()
	entity := QuotaEntity{
		QuotaPart{e.GetUser(), e.GetDefaultUser()},
		QuotaPart{e.GetClientId(), e.GetDefaultClientId()}, QuotaPart{e.GetIp(), e.GetDefaultIp()},
	}
	values := map[string]*float64{}
	for _, key := range m.GetRemoved() {
		values[key] = nil
	}
	for _, v := range m.GetSet() {
		values[v.GetKey()] = new(v.GetValue())
	}
	return entity, values
}

func checkQuota(m *pb.QuotaChanged) error {
	if e, _ := QuotaOf(m); e == (QuotaEntity{}) {
		return fmt.Errorf("a quota names no user, client ID or IP address")
	}
	return nil
}

func (f *fold) quotaChanged(m *pb.QuotaChanged) {
	entity, changes := QuotaOf(m)
	values := maps.Clone(f.img.quotas.Of(entity))
	if values == nil {
		values = map[string]float64{}
	}
	for key, value := range changes {
		if value == nil {
			delete(values, key)
		} else {
			values[key] = *value
		}
	}
	entities := f.img.quotas.entities
	if len(values) == 0 {
		entities = tree.Without(entities, entity)
	} else {
		entities = tree.With(entities, entity, values)
	}
	f.img.quotas = &Quotas{entities}
}

func quotaItem(e QuotaEntity, values map[string]float64) *pb.QuotaChanged {
	set := map[string]*float64{}
	for key, value := range values {
		set[key] = &value
	}
	return QuotaMessage(e, set)
}
