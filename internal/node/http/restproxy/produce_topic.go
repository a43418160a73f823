package restproxy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"strconv"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/producer"
)

const typeV2 = "application/vnd.kafka.v2+json"

// formatsV2 has the format of keys and values for each Content-Type.
var formatsV2 = map[string]string{
	typeV2:                                     formatBinary,
	"application/vnd.kafka.binary.v2+json":     formatBinary,
	"application/vnd.kafka.json.v2+json":       formatJSON,
	"application/vnd.kafka.avro.v2+json":       formatAvro,
	"application/vnd.kafka.jsonschema.v2+json": formatJSONSchema,
	"application/vnd.kafka.protobuf.v2+json":   formatProtobuf,
}

// schemaTypes has the formats that need a schema.
var schemaTypes = map[string]schema.Type{formatAvro: schema.Avro, formatJSONSchema: schema.JSON, formatProtobuf: schema.Protobuf}

type requestV2 struct {
	KeySchema     string `json:"key_schema"`
	KeySchemaID   number `json:"key_schema_id"`
	ValueSchema   string `json:"value_schema"`
	ValueSchemaID number `json:"value_schema_id"`
	Records       []*struct {
		Key       json.RawMessage `json:"key"`
		Value     json.RawMessage `json:"value"`
		Partition *number         `json:"partition"`
	} `json:"records"`
}

func (req requestV2) count() int { return len(req.Records) }

// responseV2 has the members of a response that follow "offsets".
type responseV2 struct {
	KeySchemaID   *int32 `json:"key_schema_id"`
	ValueSchemaID *int32 `json:"value_schema_id"`
}

// ProduceV2 serves POST /topics/{topic} and POST /topics/{topic}/partitions/{partition}.
func ProduceV2(w http.ResponseWriter, r *http.Request, c Client) {
	var resp responseV2
	records, err := recordsV2(r, c, &resp)
	var results []producer.Result
	if err == nil {
		results, err = c.Produce(producer.Request{Topic: r.PathValue("topic"), Records: records, Create: true})
	}
	if err != nil {
		fail(w, typeV2, c, err)
		return
	}
	status := http.StatusOK
	const usualOffsetBytes = 72
	body := append(make([]byte, 0, usualOffsetBytes*(len(results)+1)), `{"offsets":[`...)
	for i, result := range results { // by hand, because reflection would take a tenth of the request's time
		body = jsontree.Comma(body, i)
		e := failure(c, result)
		switch {
		case e == nil:
			body = strconv.AppendInt(append(body, `{"partition":`...), int64(result.Partition), 10)
			body = strconv.AppendInt(append(body, `,"offset":`...), int64(result.Offset), 10)
			body = append(body, `,"error_code":null,"error":null}`...)
			continue
		case e.Code == unauthorized:
			status = http.StatusForbidden
		// In v2 of the API, a record's error can only be kafkaRetriable or kafkaError.
		case e.Code == tooManyRequests:
			e.Code = kafkaRetriable
		case e.Code != kafkaRetriable:
			e.Code = kafkaError
		}
		message, _ := json.Marshal(e.Message) // a string always encodes
		body = fmt.Appendf(body, `{"partition":null,"offset":null,"error_code":%d,"error":%s}`, int(e.Code), message)
	}
	rest, _ := json.Marshal(resp) // a plain struct always encodes
	begin(w, typeV2, status)
	_, _ = w.Write(fmt.Appendf(body, "],%s\n", rest[1:])) // an error means that the client has disconnected
}

// recordsV2 returns the records of a request, and sets the IDs of their schemas in resp.
func recordsV2(r *http.Request, c Client, resp *responseV2) ([]producer.Record, error) {
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")) // empty if malformed
	format := formatsV2[kind]
	if format == "" {
		return nil, unsupportedMedia.with("want the Content-Type application/vnd.kafka.FORMAT.v2+json, " +
			"where FORMAT is binary, json, avro, jsonschema or protobuf")
	}
	var req requestV2
	if err := cmp.Or(checkQuery(r), readBody(c, &req, unprocessable)); err != nil {
		return nil, err
	}
	var inPath *number
	if text := r.PathValue("partition"); text != "" {
		n, err := strconv.ParseInt(text, 10, 32)
		if err != nil {
			return nil, partitionNotFound.with("%q is not a partition number", text)
		}
		inPath = new(number(n))
	}
	encoders, err := req.encoders(c, r.PathValue("topic"), format)
	if err != nil {
		return nil, err
	}
	if e := encoders[serde.Key]; e != nil {
		resp.KeySchemaID = &e.ID
	}
	if e := encoders[serde.Value]; e != nil {
		resp.ValueSchemaID = &e.ID
	}
	records, now := make([]producer.Record, len(req.Records)), c.Timestamp().UnixMilli()
	size := c.Size()
	for i, in := range req.Records {
		if in == nil {
			return nil, unprocessable.with("record %d is null", i+1)
		}
		records[i].Record = record.Record{Timestamp: now}
		if records[i].Partition, err = partitionOf(cmp.Or(in.Partition, inPath)); err != nil {
			return nil, err
		}
		for part, data := range [2]json.RawMessage{serde.Key: in.Key, serde.Value: in.Value} {
			part, e, invalid := serde.Part(part), encoders[part], invalidPayload
			if e != nil {
				invalid = conversionFailed
			} else if schemaTypes[format] != "" && !isNull(data) {
				missing := [2]code{serde.Key: keySchemaMissing, serde.Value: valueSchemaMissing}[part]
				return nil, missing.with("Request includes %[1]vs but does not include %[1]v schema", part)
			}
			if err := serialize(&records[i].Record, part, format, e, data); err != nil {
				return nil, invalid.with("the %v of record %d: %v", part, i+1, err)
			}
		}
		if err := size.Add(&records[i]); err != nil {
			return nil, tooLarge.with("%s", *kafka.Message(err))
		}
	}
	return records, nil
}

func partitionOf(given *number) (int32, error) {
	switch {
	case given == nil:
		return producer.AnyPartition, nil
	case *given < 0:
		return 0, partitionNotFound.with("there is no partition %d", *given)
	}
	return int32(*given), nil
}

// encoders returns the encoders of keys and values; nil where the request has no schema. As in
// Confluent's proxy, an ID takes precedence over a text, and other formats ignore both.
func (req *requestV2) encoders(c Client, topic, format string) (encoders [2]*producer.Encoder, err error) {
	refs := [2]producer.SchemaRef{
		serde.Key:   {ID: int32(req.KeySchemaID), Text: req.KeySchema},
		serde.Value: {ID: int32(req.ValueSchemaID), Text: req.ValueSchema},
	}
	for part, ref := range refs {
		ref.Topic, ref.Part, ref.Type = topic, serde.Part(part), schemaTypes[format]
		if ref.Type == "" || ref.ID == 0 && ref.Text == "" {
			continue
		}
		if encoders[part], err = c.Encoder(ref); err != nil {
			return encoders, err
		}
		if is := encoders[part].Type; is != ref.Type {
			return encoders, invalidSchema.with("schema %d has the type %s, but the Content-Type says %s", ref.ID, is, ref.Type)
		}
	}
	return encoders, nil
}
