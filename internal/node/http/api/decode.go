package api

import (
	"encoding/base64"
	"encoding/json"
	"unicode/utf8"

	"chronik/internal/base/record/decoder"
)

// Bytes is the inverse of [Text].
func Bytes(text *string, encoded string) []byte {
	if text != nil {
		return []byte(*text)
	}
	if encoded == "" {
		return nil
	}
	data, _ := base64.StdEncoding.DecodeString(encoded) // encoded by a node
	return data
}

// Decode applies a user's decoders to a record whose schemas have been applied. The bytes stay.
func (r *Record) Decode(c decoder.Choice) {
	if !c.Key.UsesSchemas() && r.KeyFields == nil {
		r.KeyFields = r.KeyJSON
	}
	if !c.Value.UsesSchemas() && r.ValueFields == nil {
		r.ValueFields = r.ValueJSON
	}
	if c.Key != "" {
		r.KeyJSON = r.KeyInfo.decode(c.Key, Bytes(r.Key, r.KeyBase64), r.KeyJSON)
	}
	if c.Value != "" {
		r.ValueJSON = r.ValueInfo.decode(c.Value, Bytes(r.Value, r.ValueBase64), r.ValueJSON)
	}
}

func (p *PartInfo) decode(with decoder.Name, data []byte, ofSchema json.RawMessage) json.RawMessage {
	reading := p.Read(with, data)
	if reading.As == decoder.Registry {
		return ofSchema
	}
	if reading.As == "" || p.Cut || reading.As == decoder.Text && !utf8.Valid(data) {
		return nil
	}
	p.Decoder = string(reading.As)
	p.Guessed = reading.Guessed
	if reading.As == decoder.Text {
		quoted, _ := json.Marshal(string(data)) // a string always encodes
		return quoted
	}
	return reading.As.AppendJSON(nil, reading.As.Append(nil, data))
}

// Read calls [decoder.Name.Read] for the key or value that p describes, and updates its type and
// its error.
func (p *PartInfo) Read(with decoder.Name, data []byte) decoder.Reading {
	if !with.UsesSchemas() {
		p.Error = ""
		p.JSONStart = ""
		if p.Type == TypeSchema {
			p.Type = TypeOf(data)
		}
	}
	if with == decoder.Auto && p.SchemaID != "" && p.Type != TypeSchema && p.Size == decoder.Int64.Size() {
		return decoder.Reading{} // it has a schema that cannot be used, so it is not a number
	}
	reading := with.Read(data, p.Size, p.Type == TypeSchema)
	if reading.Err != nil {
		p.Error = "the decoder " + reading.Err.Error()
	} else if with == decoder.Registry && reading.As == "" && p.SchemaID == "" && p.Size > 0 {
		p.Error = "the bytes name no schema of the cluster's registry"
	}
	return reading
}

// TrimForExport removes the descriptions of the key and the value, which the output of chronik
// consume lacks too, unless they mark a guess.
func (r *Record) TrimForExport() {
	if !r.KeyInfo.Guessed {
		r.KeyInfo = nil
	}
	if !r.ValueInfo.Guessed {
		r.ValueInfo = nil
	}
}
