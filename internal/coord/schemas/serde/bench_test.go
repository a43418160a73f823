package serde

import (
	"testing"

	"chronik/internal/base/memory"
	"chronik/internal/coord/schemas/schema"
)

const order = `{"event_id":"cd613e30-d8f1-6adf-91b7-584a2265b1f5","status":"paid","amount":41.27,` +
	`"customer":{"id":32468,"name":"Zoë Okafor"},"items":[{"sku":"SKU-1537","qty":4},{"sku":"SKU-0815","qty":1}],` +
	`"coupon":"SAVE7","note":"leave at the door"}`

var orderSchemas = map[schema.Type]string{
	schema.Avro: `{"type":"record","name":"Order","fields":[{"name":"event_id","type":"string"},
		{"name":"status","type":"string"},{"name":"amount","type":"double"},
		{"name":"customer","type":{"type":"record","name":"Customer",
			"fields":[{"name":"id","type":"long"},{"name":"name","type":"string"}]}},
		{"name":"items","type":{"type":"array","items":{"type":"record","name":"Item",
			"fields":[{"name":"sku","type":"string"},{"name":"qty","type":"int"}]}}},
		{"name":"coupon","type":["null","string"]},{"name":"note","type":"string"}]}`,
	schema.Protobuf: `syntax = "proto3";
		message Order { string event_id = 1; string status = 2; double amount = 3; Customer customer = 4;
			repeated Item items = 5; optional string coupon = 6; string note = 7; }
		message Customer { int32 id = 1; string name = 2; }
		message Item { string sku = 1; int32 qty = 2; }`,
	schema.JSON: `{"required":["event_id","items"],"properties":{"event_id":{"type":"string"},
		"status":{"type":"string"},"amount":{"type":"number"},"note":{"type":"string"},
		"customer":{"properties":{"id":{"type":"integer"},"name":{"type":"string"}}},
		"items":{"items":{"properties":{"sku":{"type":"string"},"qty":{"type":"integer"}}}}}}`,
}

func BenchmarkEncode(b *testing.B) {
	for kind, text := range orderSchemas {
		b.Run(string(kind), func(b *testing.B) {
			s, err := Parse(&schema.Source{Type: kind, Text: text, Memory: schema.NewMemory(memory.Plenty)})
			b.ReportAllocs()
			for text, room := []byte(order), make([]byte, 0, len(order)); err == nil && b.Loop(); {
				_, err = s.AppendPayload(room, text, "")
			}
			if err != nil {
				b.Fatal(err)
			}
		})
	}
}
