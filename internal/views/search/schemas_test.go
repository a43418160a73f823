package search

import (
	"context"
	"crypto/md5"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

// fakeRegistry is the registry of a node that learns of new schemas only by catching up.
type fakeRegistry struct {
	mu               sync.Mutex
	state            RegistryState
	committed, known map[uint32]string
	position         kafka.Offset
	away             bool
}

func orderSchema(field string) string {
	return `{"type":"record","name":"Order","fields":[{"name":"` + field + `","type":"long"}]}`
}

func (r *fakeRegistry) register(id uint32, text string) {
	r.state, r.committed[id] = RegistryInUse, text
	r.position++
}

func (r *fakeRegistry) Position() kafka.Offset { return r.position }

func (r *fakeRegistry) CatchUp(context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.away {
		return errors.New("_schemas has no leader")
	}
	for id, text := range r.committed {
		r.known[id] = text
	}
	return nil
}

func (r *fakeRegistry) Meaning(subject string, id serde.ID) (guid schemas.GUID, inSubject bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for number, text := range r.known {
		if guid := md5.Sum([]byte(text)); number == id.Number || guid == id.GUID {
			return guid, subject == "orders-value" && !id.IsGUID()
		}
	}
	return guid, false
}

func (r *fakeRegistry) Schema(_ context.Context, id serde.ID) (*schema.Source, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, text := range r.known {
		if md5.Sum([]byte(text)) == id.GUID {
			return &schema.Source{Type: schema.Avro, Text: text}, nil
		}
	}
	return nil, serde.ErrNotFound
}

// ordered is a partition whose node has a registry.
type ordered struct {
	*world
	registry *fakeRegistry
}

func newOrdered(t *testing.T, state RegistryState) ordered {
	o := ordered{newWorld(t, 1, 1), &fakeRegistry{state: state, committed: map[uint32]string{}, known: map[uint32]string{}}}
	o.restart()
	return o
}

func (o ordered) restart() {
	options := o.nodes[0].o
	options.Peers, options.Registry = nil, o.registry
	options.RegistryState = func() RegistryState { return o.registry.state }
	options.TopicName = func(kafka.TopicID) string { return "orders" }
	o.nodes[0] = New(options)
	o.nodes[0].unindexedMin = 1
}

func framed(id uint32, number int64) []byte {
	return binary.AppendVarint(binary.BigEndian.AppendUint32([]byte{0}, id), number)
}

// orders appends 100 values with a schema.
func (o ordered) orders(id uint32) {
	b := record.NewBuilder()
	for i := range int64(100) {
		b.Add(i, nil, framed(id, i))
	}
	o.logs[0].append(b, &o.codecs)
}

func (o ordered) find(query string, want int) *Result {
	o.t.Helper()
	res := o.within(Search{Query: query, Since: NoTime, Limit: 1000})
	if len(res.Records) != want || len(res.Missing) > 0 {
		o.t.Fatalf("%s: %d records, want %d; missing: %v", query, len(res.Records), want, res.Missing)
	}
	return res
}

func (o ordered) wantIndexed() {
	o.t.Helper()
	if read := o.find("absent", 0).Covered[0].Read; read != 0 {
		o.t.Fatalf("%d offsets are read despite the index", read)
	}
}

func TestRecordsWithSchemas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, RegistryEmpty)
		o.registry.register(1, orderSchema("amount"))
		o.registry.register(2, `"string"`)
		o.orders(1)
		guid := md5.Sum([]byte(orderSchema("amount")))
		b := record.NewBuilder()
		b.Add(0, nil, binary.AppendVarint(nil, 777), record.Header{Key: "__value_schema_id", Value: append([]byte{1}, guid[:]...)})
		b.Add(0, append(framed(2, 3), "ann"...), append(framed(1, 5), " excess"...))
		b.Add(0, append(framed(2, 2), "no"...), append(framed(9, 0), " unknown"...)) // the key is a number of 8 bytes
		o.logs[0].append(b, &o.codecs)
		for range 2 {
			o.find("amount:>=90", 11)
			o.find("NOT amount:*", 2)
			if r := o.find("amount=777", 1).Records[0]; string(r.ValueJSON) != `{"amount":777}` || len(r.Value) != 2 {
				t.Errorf("with the ID in a header: %+v", r)
			}
			if r := o.find("key=ann excess", 1).Records[0]; string(r.KeyJSON) != `"ann"` || r.ValueJSON != nil {
				t.Errorf("with a value that does not fit its schema: %+v", r)
			}
			if r := o.find("unknown", 1).Records[0]; r.KeyJSON != nil || r.ValueJSON != nil {
				t.Errorf("without schemas: %+v", r)
			}
			o.index()
		}
		o.wantIndexed()
	})
}

// An index never hides records that were indexed while their IDs meant nothing, or something else.
func TestIndexFollowsTheRegistry(t *testing.T) {
	for name, before := range map[string]func(*fakeRegistry){
		"below level 9":  func(r *fakeRegistry) { r.state = RegistryUnsupported },
		"no registry":    func(r *fakeRegistry) {},
		"unknown ID":     func(r *fakeRegistry) { r.register(2, `"string"`) },
		"another schema": func(r *fakeRegistry) { r.register(1, orderSchema("other")) },
	} {
		for _, reviewed := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", ", reviewed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					o := newOrdered(t, RegistryEmpty)
					before(o.registry)
					for range 3 { // the files are joined
						o.orders(1)
						o.index()
					}
					if files := o.files(0); len(files) > 2 {
						t.Errorf("the files are not joined: %v", files)
					}
					o.wantIndexed()
					o.registry.register(1, orderSchema("amount"))
					clear(o.registry.known)
					if o.restart(); reviewed {
						newIndexer(o.nodes[0]).review(t.Context())
					} else {
						o.find("amount:7..7", 3)
					}
					o.index()
					o.wantIndexed()
					o.find("amount:7..7", 3)
					if _, names := o.indexNames(); strings.Count(strings.Join(names, " "), indexSuffix) != len(names) {
						t.Errorf("outdated files remain: %v", names)
					}
				})
			})
		}
	}
}

func TestOtherSchemasKeepTheIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, RegistryEmpty)
		o.orders(1)
		o.index()
		o.registry.register(2, `"string"`)
		newIndexer(o.nodes[0]).review(t.Context())
		o.wantIndexed()
	})
}

// Records whose schema may exist are neither indexed nor passed over while the registry is away.
func TestRegistryAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, RegistryEmpty)
		o.registry.register(1, orderSchema("amount"))
		o.registry.away = true
		o.orders(1)
		o.index()
		res := o.within(Search{Query: "amount:7", Since: NoTime, Limit: 10})
		if len(o.files(0)) > 0 || len(res.Missing) != 1 || !strings.Contains(res.Missing[0].Reason, "_schemas has no leader") {
			t.Errorf("files %v, missing %v", o.files(0), res.Missing)
		}
		o.registry.away = false
		o.index()
		o.registry.away = true // the node has the schema now
		o.wantIndexed()
		o.find("amount:7", 1)
	})
}

// Binary data can begin like a new ID in each record.
func TestManyUnknownIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, RegistryInUse)
		b := record.NewBuilder()
		for i := range uint32(usesMax + 10) {
			b.Add(0, nil, framed(i+1, 0))
		}
		o.logs[0].append(b, &o.codecs)
		for x := newIndexer(o.nodes[0]); x.pass(t.Context()); {
		}
		if files := o.files(0); len(files) != 2 || files[0].end != usesMax {
			t.Errorf("files %v", files)
		}
		o.wantIndexed()
		o.registry.register(usesMax, orderSchema("amount"))
		o.find("amount=0", 1)
	})
}
