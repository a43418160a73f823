package latest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/jsonscan"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/views/table/registry"
	"chronik/internal/views/table/typed"
)

// Keys are bytes, and those of a registry's serializer begin with the ID of their schema. If the
// schema is registered again, for example with another default, each key would get a second row. So
// in a topic with schemas, a key's identity has its record's name and fields instead of that ID.

const (
	// schemasMax bounds the key schemas of a table, and the IDs that a round looks up in vain:
	// binary keys can look like any ID.
	schemasMax = 100
	// loadMax bounds the time for loading a schema.
	loadMax = 30 * time.Second
)

// KeySchema is a schema of keys. The table stores it, because the registry may forget it.
type KeySchema struct {
	// Prefix is how its keys begin: a zero, the ID, and Protobuf's message indexes.
	Prefix []byte `json:"prefix"`
	Name   string `json:"name,omitempty"` // of the record or message
	// Fields is a hash of the name, the fields and their encoding. Equal bytes after the prefixes
	// of two schemas with the same Fields are equal keys.
	Fields uint64 `json:"fields,string"`
}

// hash stands for a key. Its seeds are random, so nobody can choose keys that collide.
type hash [2]uint64

var seeds = [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}

// identity is what makes two keys the same.
type identity struct {
	data   []byte
	fields uint64 // 0 if data is the whole key
	usage  usage
}

// usage says how a key uses a schema.
type usage struct {
	schema int  // 1 + its index in identities.known; 0 for none
	whole  bool // the key is compared with its prefix
}

func (id identity) hash(half int) uint64 { return maphash.Bytes(seeds[half], id.data) ^ id.fields }

// identities finds the identities of keys. Each answer holds for a whole round.
type identities struct {
	schemas *registry.Decoders // nil if keys are only bytes
	keyName string             // the name that Debezium gives the records of this topic's keys
	known   []KeySchema
	ownName []bool // whether each of those has the keyName
	plain   map[uint32]bool
	loaded  map[uint32]bool
}

func newIdentities(schemas *registry.Decoders, topic string, known []KeySchema) *identities {
	ids := &identities{schemas: schemas, keyName: avroName(topic + ".Key"), plain: map[uint32]bool{},
		loaded: map[uint32]bool{}}
	for i := 0; schemas != nil && i < len(known); i++ {
		ids.add(known[i])
	}
	return ids
}

func avroName(name string) string { return strings.ReplaceAll(name, "-", "_") }

func (ids *identities) add(s KeySchema) {
	ids.known, ids.ownName = append(ids.known, s), append(ids.ownName, avroName(s.Name) == ids.keyName)
}

// of returns the identity of a key. The error is a registry.MissingError.
func (ids *identities) of(key []byte) (identity, error) {
	if ids.schemas == nil {
		return identity{data: key}, nil
	}
	frame, framed := serde.UnframeBytes(key, nil)
	if !framed {
		return identity{data: key}, nil
	}
	i := slices.IndexFunc(ids.known, func(s KeySchema) bool { return bytes.HasPrefix(key, s.Prefix) })
	if i < 0 {
		if learned, err := ids.learn(key, frame.ID.Number); !learned {
			return identity{data: key}, err
		}
		i = len(ids.known) - 1
	}
	// A number of 64 bits can look like a key with a schema, and two of them must stay apart.
	if frame.MaybeNumber() && !ids.ownName[i] {
		return identity{data: key, usage: usage{schema: i + 1, whole: true}}, nil
	}
	s := &ids.known[i]
	return identity{data: key[len(s.Prefix):], fields: s.Fields, usage: usage{schema: i + 1}}, nil
}

// learn adds the schema of a key, if there is one that decodes it.
func (ids *identities) learn(key []byte, id uint32) (bool, error) {
	if ids.plain[id] || len(ids.plain) >= schemasMax || len(ids.known) >= schemasMax {
		return false, nil
	}
	found, err := ids.schemas.Find(&record.Record{Value: key})
	if _, missing := errors.AsType[*registry.MissingError](err); missing {
		return false, err
	}
	var name, fields string
	if err == nil {
		name, fields, err = describe(found)
	}
	if err != nil {
		ids.plain[id] = true
		return false, nil
	}
	sum := sha256.Sum256([]byte(name + "\x00" + fields))
	prefix := bytes.Clone(key[:len(key)-len(found.Encoded)])
	ids.add(KeySchema{Prefix: prefix, Name: name, Fields: binary.BigEndian.Uint64(sum[:]) | 1})
	return true, nil
}

// describe returns the name and the fields of a key's record, or an error if the key is none.
func describe(found typed.Found) (name, fields string, err error) {
	defer contain.Recover(&err)
	if found.JSON != nil && !jsonscan.Valid(found.Encoded) {
		return "", "", typed.ErrNoSchema
	}
	if found.JSON != nil { // the key names its fields itself
		return found.JSON.Title, "json", nil
	}
	if _, _, err := found.Decoder.Decode(new(typed.Arena), found.Encoded); err != nil {
		return "", "", err
	}
	for _, c := range found.Decoder.Columns() {
		fields += fmt.Sprintf("%q %s,", c.Source, c.TypeName())
	}
	return found.Decoder.RecordType(found.Encoded), fields + found.Decoder.Encoding(), nil
}

func (ids *identities) load(ctx context.Context, id registry.ID) error {
	if ids.loaded[id.Number] {
		return fmt.Errorf("key schema %v has left the cache while it was needed", id)
	}
	ids.loaded[id.Number] = true
	ctx, cancel := context.WithTimeout(ctx, loadMax)
	defer cancel()
	if err := ids.schemas.Probe(ctx, id); err != nil {
		return fmt.Errorf("key schema %v: %w", id, err)
	}
	return nil
}

// split returns the IDs of the used schemas that have the same name as another one, although their
// keys never count as the same.
func (ids *identities) split(used []usage) (numbers []uint32) {
	for _, a := range used {
		for _, b := range used {
			s, other := &ids.known[a.schema-1], &ids.known[b.schema-1]
			if s != other && s.Name == other.Name && (s.Fields != other.Fields || a.whole && b.whole) {
				numbers = append(numbers, binary.BigEndian.Uint32(s.Prefix[1:]))
			}
		}
	}
	slices.Sort(numbers)
	return slices.Compact(numbers)
}
