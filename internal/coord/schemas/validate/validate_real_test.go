//go:build integration

package validate

import (
	"fmt"
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
)

// The records change between IDs in prefixes and a GUID in a header.
func TestInspectDoesNotAllocate(t *testing.T) {
	header := []byte("\x22__value_schema_id\x22\x010123456789abcdef")
	for _, s := range []struct {
		typ           schema.Type
		text, payload string
	}{
		{schema.Avro, `{"type":"fixed","name":"shop.Order","size":1}`, "x"},
		{schema.Protobuf, `syntax = "proto3"; message Order {}`, "\x00"},
	} {
		r := &everywhere{schema: schemas.Schema{GUID: schemas.GUID{1}, Type: s.typ, Text: s.text}}
		first, second := []byte("\x00\x00\x00\x00\x01"+s.payload), []byte("\x00\x00\x00\x00\x02"+s.payload)
		for _, strategy := range []config.SubjectStrategy{config.TopicName, config.RecordName, config.TopicRecordName} {
			rule := config.SchemaRule{Check: config.CheckID, Strategy: strategy}
			const topic = "a-topic-whose-name-has-more-than-32-bytes"
			b := validatorOf(r).Begin(topic, &config.Validation{Key: rule, Value: rule}, 0)
			allocations := testing.AllocsPerRun(100, func() {
				_, err := b.Inspect(first, second, nil)
				if err == nil {
					_, err = b.Inspect(second, first, nil)
				}
				if err == nil && s.typ == schema.Avro {
					_, err = b.Inspect(nil, first, header)
				}
				if err != nil {
					t.Fatal(err)
				}
			})
			if allocations > 0 {
				t.Errorf("%s, strategy %d: %v allocations", s.typ, strategy, allocations)
			}
		}
	}
}

// Each record is within its own limits, but their sum is not.
func TestBatchHasABudget(t *testing.T) {
	messages := `syntax = "proto3";`
	for i := range 500 {
		messages += fmt.Sprintf(" message M%d {}", i)
	}
	for name, tc := range map[string]struct {
		typ           schema.Type
		text, payload string
	}{
		"Avro values":       {schema.Avro, `{"type":"array","items":"null"}`, "\xe8\x07\x00"},
		"Avro bytes":        {schema.Avro, `"string"`, "\xe8\x07" + strings.Repeat("x", 500)},
		"Protobuf bytes":    {schema.Protobuf, `syntax = "proto3"; message M { int32 n = 1; }`, "\x00" + strings.Repeat("\x08\x01", 250)},
		"Protobuf messages": {schema.Protobuf, messages, "\x00"},
		"JSON bytes":        {schema.JSON, `{}`, strings.Repeat(" ", 125) + "1"},
		"JSON steps":        {schema.JSON, `{"anyOf":[` + strings.Repeat(`{"type":"null"},`, 125) + `{}]}`, "1"},
		"JSON backtracking": {schema.JSON, `{"not":{"pattern":"^(?=a)(a+)+$"}}`, `"aaaaaaaab"`},
	} {
		v := validatorOf(&everywhere{schema: schemas.Schema{GUID: schemas.GUID{1}, Type: tc.typ, Text: tc.text}})
		rules := &config.Validation{Value: config.SchemaRule{Check: config.CheckPayload}}
		r := record.Record{Value: []byte("\x00\x00\x00\x00\x01" + tc.payload)}
		b := v.Begin("t", rules, 0)
		b.budget = 100_000
		_, err := inspect(b, r)
		b.End()
		text := fmt.Sprint(err)
		timed := name == "JSON backtracking" // a slow processor may use up this small budget at once
		if !strings.Contains(text, "send smaller batches") || !timed && strings.Contains(text, "number 0:") {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := v.Begin("t", rules, 0).Inspect(nil, r.Value, nil); err != nil {
			t.Errorf("%s, in the next batch: %v", name, err)
		}
	}
}
