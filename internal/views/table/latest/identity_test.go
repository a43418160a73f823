package latest

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"chronik/internal/base/clock"
	"chronik/internal/views/table/registry"
)

// keySchemas is a registry whose IDs begin at 1.
type keySchemas []string

func (s keySchemas) Schema(_ context.Context, id registry.ID) (*registry.Schema, error) {
	if int(id.Number) > len(s) {
		return nil, registry.ErrNotFound
	}
	switch text := s[id.Number-1]; {
	case strings.HasPrefix(text, "message"):
		return &registry.Schema{Type: "PROTOBUF", Text: `syntax = "proto3"; ` + text}, nil
	case strings.Contains(text, `"record"`):
		return &registry.Schema{Type: "AVRO", Text: text}, nil
	default:
		return &registry.Schema{Type: "JSON", Text: text}, nil
	}
}

func TestKeysOfTwoSchemas(t *testing.T) { bubble(t, testKeysOfTwoSchemas) }

func testKeysOfTwoSchemas(t *testing.T) {
	avro := func(typ string) string {
		return `{"type": "record", "name": "K", "fields": [{"name": "id", "type": ` + typ + `}]}`
	}
	enum := func(symbols string) string {
		return avro(`{"type": "enum", "name": "E", "symbols": [` + symbols + `]}`)
	}
	proto := func(field string) string { return "message K { " + field + "; }" }
	const titled, described = `{"title": "K"}`, `{"title": "K", "description": "x"}`
	for name, c := range map[string]struct {
		schemas        keySchemas
		data           [2]string // after the IDs 1 and 2
		same, reported bool
	}{
		"int to long":       {keySchemas{avro(`"int"`), avro(`"long"`)}, [2]string{"\x0e", "\x0e"}, true, false},
		"now optional":      {keySchemas{avro(`"int"`), avro(`["null", "int"]`)}, [2]string{"\x0e", "\x02\x0e"}, false, true},
		"reordered symbols": {keySchemas{enum(`"A", "B"`), enum(`"B", "A"`)}, [2]string{"\x00", "\x00"}, false, true},
		"int32 to int64": {keySchemas{proto("int32 id = 1"), proto("int64 id = 1")},
			[2]string{"\x00\x08\x81\x01", "\x00\x08\x81\x01"}, true, false},
		"int32 to sint32": {keySchemas{proto("int32 id = 1"), proto("sint32 id = 1")},
			[2]string{"\x00\x08\x81\x01", "\x00\x08\x81\x01"}, false, true},
		"another number": {keySchemas{proto("int32 id = 1"), proto("int32 id = 2")},
			[2]string{"\x00\x08\x81\x01", "\x00\x10\x81\x01"}, false, true},
		"JSON":             {keySchemas{titled, described}, [2]string{`{"id":7}`, `{"id":7}`}, true, false},
		"bytes, not JSON":  {keySchemas{titled, described}, [2]string{"\x00\x00\x00\x07", "\x00\x00\x00\x07"}, false, false},
		"bytes, no schema": {nil, [2]string{"\x0e", "\x0e"}, false, false},
	} {
		var logged strings.Builder
		decoders := registry.NewDecoders(c.schemas, clock.System{}, slog.New(slog.NewTextHandler(&logged, nil)))
		ids := newIdentities(decoders, "orders", nil)
		var hashes []uint64
		var used []usage
		for i, data := range c.data {
			key := append([]byte{0, 0, 0, 0, byte(i + 1)}, data...)
			id, err := ids.of(key)
			if missing, ok := errors.AsType[*registry.MissingError](err); ok && ids.load(t.Context(), missing.ID) == nil {
				id, err = ids.of(key)
			}
			if err != nil {
				t.Fatal(name, err)
			}
			if hashes = append(hashes, id.hash(0)); id.usage.schema > 0 {
				used = append(used, id.usage)
			}
		}
		if same, reported := hashes[0] == hashes[1], ids.split(used) != nil; same != c.same || reported != c.reported {
			t.Errorf("%s: same key %t, reported %t; want %t, %t", name, same, reported, c.same, c.reported)
		}
		if logged.Len() > 0 {
			t.Errorf("%s: logged %s", name, &logged)
		}
	}
}
