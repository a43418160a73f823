package serde

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/memory"
	"chronik/internal/base/record"
	"chronik/internal/base/wire"
	"chronik/internal/coord/schemas/schema"
)

func parseWithin(t *testing.T, m *schema.Memory, kind schema.Type, text string) schema.Schema {
	t.Helper()
	s, err := Parse(&schema.Source{Type: kind, Text: text, Memory: m})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func itemList(item string, n int) []byte {
	return []byte(`{"items":[` + strings.Repeat(item+",", n-1) + item + "]}")
}

// Schemas in which the item {} grows to more than 500 bytes.
var (
	longName    = strings.Repeat("n", 500)
	growingAvro = `{"type":"record","name":"All","fields":[{"name":"items","type":{"type":"array","items":` +
		`{"type":"record","name":"Item","fields":[{"name":"` + longName + `","type":"null"},` +
		`{"name":"note","type":"string","default":"` + longName + `"}]}}}]}`
	growingProtobuf = `syntax = "proto3"; message All { repeated Item items = 1; Item one = 2; } ` +
		`message Item { int32 ` + longName + ` = 1; }`
	growing = map[schema.Type]string{
		schema.Avro: growingAvro, schema.Protobuf: growingProtobuf, schema.JSON: `{"type":"object"}`,
	}
)

// A node converts again if its guess of the size was too low, and waits while its memory is in use.
func TestNodesConvertLikeCommands(t *testing.T) {
	for kind, text := range growing {
		synctest.Test(t, func(t *testing.T) {
			m := schema.NewMemory(memory.Least)
			free, limited := parseWithin(t, nil, kind, text), parseWithin(t, m, kind, text)
			large := itemList("{}", 7000)
			if kind == schema.JSON {
				large = itemList("{}", 70_000)
			}
			occupy := func() (began time.Time) {
				go func() { _ = m.Run(32<<20, func() { time.Sleep(time.Minute) }) }()
				synctest.Wait()
				return time.Now()
			}
			began := occupy()
			if _, err := limited.AppendPayload(nil, itemList("{}", 2), ""); err != nil || time.Since(began) > 0 {
				t.Errorf("%s: a small record has waited %v: %v", kind, time.Since(began), err)
			}
			want, _ := free.AppendPayload([]byte("x"), large, "")
			got, err := limited.AppendPayload([]byte("x"), large, "")
			if err != nil || !bytes.Equal(got, want) || time.Since(began) == 0 {
				t.Fatalf("%s: %d bytes after %v, %v; want %d", kind, len(got), time.Since(began), err, len(want))
			}
			began = occupy()
			want, _ = free.AppendJSON([]byte("x"), got[1:])
			got, err = limited.AppendJSON([]byte("x"), got[1:])
			if err != nil || !bytes.Equal(got, want) || time.Since(began) == 0 && kind != schema.JSON {
				t.Errorf("%s: JSON of %d bytes after %v, %v", kind, len(got), time.Since(began), err)
			}
			time.Sleep(time.Minute)
		})
	}
}

func TestWaitForMemoryEndsWithTheRequest(t *testing.T) {
	for kind, text := range growing {
		synctest.Test(t, func(t *testing.T) {
			m := schema.NewMemory(memory.Least)
			s, large := parseWithin(t, m, kind, text), itemList("{}", 7000)
			if kind == schema.JSON {
				large = itemList("{}", 70_000)
			}
			payload, err := s.AppendPayload(nil, large, "")
			if err != nil {
				t.Fatal(err)
			}
			go func() { _ = m.Run(32<<20, func() { time.Sleep(time.Hour) }) }()
			synctest.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			ending := s.Until(ctx.Done())
			if err := Encode(new(record.Record), Value, ID{Number: 1}, ending, large, ""); !errors.Is(err, wire.ErrCanceled) {
				t.Errorf("%s: encoding: %v", kind, err)
			}
			if _, err := ending.AppendJSON(nil, payload); !errors.Is(err, wire.ErrCanceled) && kind != schema.JSON {
				t.Errorf("%s: decoding: %v", kind, err)
			}
			if _, err := s.AppendPayload(nil, large, ""); err != nil {
				t.Errorf("%s: another request: %v", kind, err)
			}
		})
	}
}

func TestNodesRefuseWhatCannotFit(t *testing.T) {
	m := schema.NewMemory(memory.Least)
	wantLimit := func(what string, err error, text string) {
		t.Helper()
		if !errors.Is(err, schema.ErrLimit) || !strings.Contains(err.Error(), text) {
			t.Errorf("%s: got %v, want %q", what, err, text)
		}
	}
	encode := func(s schema.Schema, text []byte) error {
		return Encode(new(record.Record), Value, ID{Number: 1}, s, text, "")
	}
	tooMany := itemList("1", 5_000_000)
	for kind, text := range growing {
		wantLimit(string(kind), encode(parseWithin(t, m, kind, text), tooMany), "more than the node's memory limit")
	}
	defaults := parseWithin(t, m, schema.Avro, growingAvro)
	wantLimit("defaults", encode(defaults, itemList("{}", 9000)), "4 MiB as a payload")

	// The library reads 1.0. It needs far more memory if each number is a message.
	const start = `syntax = "proto3"; import "google/protobuf/wrappers.proto"; message All { `
	fractions := itemList("1.0", 250_000)
	wrapped := parseWithin(t, m, schema.Protobuf, start+"repeated google.protobuf.Int32Value items = 1; }")
	wantLimit("wrapped numbers", encode(wrapped, fractions), "more than the node's memory limit")
	// These take less than the limit, but not together with the node itself.
	wantLimit("fewer of them", encode(wrapped, itemList("1.0", 200_000)), "more than the node's memory limit")
	// Further fields of a message take no memory of their own.
	rows := parseWithin(t, m, schema.Protobuf, start+"repeated Row items = 1; } "+
		"message Row { int32 a = 1; int32 b = 2; int32 c = 3; int32 d = 4; int32 e = 5; int32 f = 6; }")
	if err := encode(rows, itemList(`{"a":1.0,"b":1,"c":1,"d":1,"e":1,"f":1}`, 60_000)); err != nil {
		t.Errorf("rows that take 30 MiB: %v", err)
	}
	values := parseWithin(t, m, schema.Protobuf, `syntax = "proto3"; import "google/protobuf/struct.proto"; `+
		"message All { repeated google.protobuf.Value items = 1; int32 n = 2; }")
	objects := append([]byte(`{"n":1.0,`), itemList("{}", 100_000)[1:]...)
	wantLimit("empty objects", encode(values, objects), "memory limit")
	plain := parseWithin(t, m, schema.Protobuf, start+"repeated int32 items = 1; google.protobuf.Int32Value n = 2; }")
	if err := encode(plain, fractions); err != nil {
		t.Errorf("plain numbers: %v", err)
	}
	wantLimit("a long list", encode(plain, itemList("1.0", 1_100_000)), "more than the node's memory limit")
	// Neither a Struct elsewhere nor an Any around them makes numbers larger.
	open := parseWithin(t, m, schema.Protobuf, `syntax = "proto3"; import "google/protobuf/any.proto"; `+
		`import "google/protobuf/struct.proto"; `+
		"message All { repeated int32 items = 1; google.protobuf.Struct s = 2; google.protobuf.Any any = 3; }")
	inAny := `{"any":{"@type":"type.googleapis.com/All",` + string(fractions[1:]) + "}"
	if err := errors.Join(encode(open, fractions), encode(open, []byte(inAny))); err != nil {
		t.Errorf("numbers in an open schema: %v", err)
	}
	if err := encode(parseWithin(t, m, schema.JSON, growing[schema.JSON]), itemList("1", 1_500_000)); err != nil {
		t.Errorf("a record that may take over half of the limit: %v", err)
	}

	messages := parseWithin(t, m, schema.Protobuf, growingProtobuf)
	for what, start := range map[string]string{"sparse": "\x00", "sparse, in pieces": "\x00\x12\x00\x12\x00"} {
		_, err := messages.AppendJSON(nil, []byte(start+strings.Repeat("\x0a\x00", 40_000)))
		wantLimit(what, err, "16 MiB as JSON")
	}
}
