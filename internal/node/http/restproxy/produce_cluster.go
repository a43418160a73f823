package restproxy

import (
	"encoding/json"
	"errors"
	"math"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/jsonscan"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/producer"
)

const typeV3 = "application/json"

// Clusters serves GET /v3/clusters and GET /v3/clusters/{cluster}. The cluster has no links to
// other resources, because their routes do not exist.
func Clusters(w http.ResponseWriter, r *http.Request, clusterID string) {
	type object = map[string]any
	list := "http://" + r.Host + "/v3/clusters"
	if r.TLS != nil {
		list = "https://" + r.Host + "/v3/clusters"
	}
	cluster := object{
		"kind": "KafkaCluster", "cluster_id": clusterID,
		"metadata": object{"self": list + "/" + clusterID, "resource_name": "crn:///kafka=" + clusterID},
	}
	switch r.PathValue("cluster") {
	case "":
		reply(w, typeV3, http.StatusOK, object{
			"kind": "KafkaClusterList", "metadata": object{"self": list, "next": nil}, "data": []object{cluster},
		})
	case clusterID:
		reply(w, typeV3, http.StatusOK, cluster)
	default:
		reply(w, typeV3, http.StatusNotFound, errNoCluster(clusterID))
	}
}

func errNoCluster(id string) *Error {
	return notFound.with("there is no such cluster; the ID of this one is %s", id)
}

// checkV3 checks everything in a request except its body.
func checkV3(r *http.Request, c Client) error {
	if r.PathValue("cluster") != c.ClusterID() {
		return errNoCluster(c.ClusterID())
	}
	if kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); kind != typeV3 {
		return unsupportedMedia.with("want the Content-Type %s", typeV3)
	}
	return checkQuery(r)
}

type recordV3 struct {
	Partition *number         `json:"partition_id"`
	Headers   json.RawMessage `json:"headers"` // of headerV3, which take up to 16 times their text
	Key       *dataV3         `json:"key"`
	Value     *dataV3         `json:"value"`
	Timestamp json.RawMessage `json:"timestamp"`
}

type headerV3 struct {
	Name  *string `json:"name"`
	Value []byte  `json:"value"`
}

type dataV3 struct {
	Type     string          `json:"type"`
	Subject  string          `json:"subject"`
	Strategy string          `json:"subject_name_strategy"`
	ID       number          `json:"schema_id"`
	Version  number          `json:"schema_version"`
	Schema   string          `json:"schema"`
	Data     json.RawMessage `json:"data"`
}

// report is the result of producing one record. After an error, only its first three fields are
// set.
type report struct {
	ID        string `json:"id,omitempty"` // only in a batch
	ErrorCode code   `json:"error_code,omitempty"`
	Message   string `json:"message,omitempty"`

	ClusterID string      `json:"cluster_id,omitempty"`
	Topic     string      `json:"topic_name,omitempty"`
	Partition *int32      `json:"partition_id,omitempty"`
	Offset    *int64      `json:"offset,omitempty"`
	Timestamp string      `json:"timestamp,omitempty"`
	Key       *reportPart `json:"key,omitempty"`
	Value     *reportPart `json:"value,omitempty"`
}

type reportPart struct {
	Type    string `json:"type"`
	Subject string `json:"subject,omitempty"`
	ID      int32  `json:"schema_id,omitempty"`
	Version int32  `json:"schema_version,omitempty"`
	Size    int    `json:"size"`
}

func (r *report) fail(e *Error) { *r = report{ID: r.ID, ErrorCode: e.Code, Message: e.Message} }

// batch collects records that are produced together. Each record succeeds or fails by itself.
type batch struct {
	client   Client
	topic    string
	encoders map[producer.SchemaRef]found
	reports  []report
	records  []producer.Record
	reportOf []int // for each record, the index of its report
	size     producer.Size
}

type found struct {
	encoder *producer.Encoder
	err     error
}

func newBatch(c Client, topic string) *batch {
	return &batch{client: c, size: c.Size(), topic: topic, encoders: map[producer.SchemaRef]found{}}
}

// add adds a record, or the error that its text has caused. It returns an error if the batch has
// become too large.
func (b *batch) add(id string, in *recordV3, err error) (full error) {
	out := report{ID: id}
	var r producer.Record
	if err == nil {
		r, err = b.record(in, &out)
	}
	if err != nil {
		out.fail(errorOf(b.client, err))
	} else {
		b.records, b.reportOf = append(b.records, r), append(b.reportOf, len(b.reports))
	}
	b.reports = append(b.reports, out)
	return b.size.Add(&r)
}

func (b *batch) record(in *recordV3, out *report) (r producer.Record, err error) {
	if r.Partition, err = partitionOf(in.Partition); err != nil {
		return r, err
	}
	if r.Timestamp, err = timestampOf(in.Timestamp, b.client.Timestamp()); err != nil {
		return r, err
	}
	if !isNull(in.Headers) {
		if r.Headers, err = b.headers(in.Headers); err != nil {
			return r, err
		}
	}
	if out.Key, err = b.part(&r.Record, serde.Key, in.Key); err == nil {
		out.Value, err = b.part(&r.Record, serde.Value, in.Value)
	}
	return r, err
}

// headers decodes a list of headers.
func (b *batch) headers(list []byte) (all []record.Header, _ error) {
	if list[0] != '[' {
		return nil, badRequest.with(`want a list in the field "headers"`)
	}
	var h headerV3
	for item := range jsonscan.Elements(list) {
		h = headerV3{}
		if err := decode(item, &h, badRequest); err != nil {
			return nil, err
		}
		if h.Name == nil {
			return nil, badRequest.with("a header has no name")
		}
		all = append(all, record.Header{Key: *h.Name, Value: h.Value})
		b.size.Expect(len(all))
	}
	return all, nil
}

// timestampOf parses a record's timestamp and returns it in milliseconds. The input is a time as
// text or, as Java clients write it by default, seconds since 1970. If there is none, the result is
// now.
func timestampOf(text json.RawMessage, now time.Time) (int64, error) {
	if isNull(text) {
		return now.UnixMilli(), nil
	}
	var at time.Time
	seconds, err := strconv.ParseFloat(string(text), 64)
	if err == nil && math.Abs(seconds) < 1e12 {
		at = time.UnixMicro(int64(math.Round(seconds * 1e6)))
	} else {
		err = at.UnmarshalJSON(text)
	}
	if err != nil || at.UnixMilli() < 0 || at.Year() > 2261 { // later times overflow a 64-bit count of nanoseconds in clients
		return 0, badRequest.with("timestamp: want a time such as 2026-12-01T08:00:00Z, or seconds since 1970")
	}
	return at.UnixMilli(), nil
}

// part sets the key or the value of r from its form in a v3 request, and returns what the response
// reports about it.
func (b *batch) part(r *record.Record, part serde.Part, in *dataV3) (*reportPart, error) {
	if in == nil {
		return nil, nil
	}
	out := &reportPart{Type: strings.ToUpper(in.Type)}
	ref, err := in.schemaRef(out.Type)
	if err != nil {
		return nil, badRequest.with("%v: %v", part, err)
	}
	var e *producer.Encoder
	if ref != nil {
		ref.Topic, ref.Part = b.topic, part
		f, known := b.encoders[*ref]
		if !known {
			f.encoder, f.err = b.client.Encoder(*ref)
			b.encoders[*ref] = f
		}
		if e = f.encoder; f.err != nil {
			return nil, f.err
		}
		out.Subject, out.ID, out.Version = e.Subject, e.ID, e.Version.Version
		if out.Type = string(e.Type); e.Type == schema.JSON {
			out.Type = formatJSONSchema
		}
	}
	if err := serialize(r, part, out.Type, e, in.Data); err != nil {
		return nil, badRequest.with("%v: %v", part, err)
	}
	if out.Size = len([2][]byte{serde.Key: r.Key, serde.Value: r.Value}[part]); isNull(in.Data) {
		out.Size = -1
	}
	return out, nil
}

// schemaRef returns the schema that a key or value names; nil for a format without schemas.
func (in *dataV3) schemaRef(format string) (*producer.SchemaRef, error) {
	ref := producer.SchemaRef{Subject: in.Subject, ID: int32(in.ID), Version: int32(in.Version), Text: in.Schema}
	switch strings.ToUpper(in.Strategy) {
	case "", "TOPIC_NAME":
	case "RECORD_NAME":
		ref.Strategy = producer.RecordName
	case "TOPIC_RECORD_NAME":
		ref.Strategy = producer.TopicRecordName
	default:
		return nil, errors.New("subject_name_strategy: want TOPIC_NAME, RECORD_NAME or TOPIC_RECORD_NAME")
	}
	switch ref.Type = schemaTypes[format]; {
	case format == formatBinary || format == formatString || format == formatJSON:
		if ref != (producer.SchemaRef{}) || in.Strategy != "" {
			return nil, errors.New("the type " + format + " cannot be used with a subject or a schema")
		}
		return nil, nil
	case format != "" && ref.Type == "":
		return nil, errors.New("type: want BINARY, STRING, JSON, AVRO, JSONSCHEMA or PROTOBUF")
	case in.Subject != "" && in.Strategy != "":
		return nil, errors.New("subject and subject_name_strategy exclude each other")
	case in.ID != 0 && in.Version != 0, in.Schema != "" && (in.ID != 0 || in.Version != 0):
		return nil, errors.New("schema_id, schema_version and schema exclude each other")
	case (format == "") != (in.Schema == ""):
		return nil, errors.New("schema and the types AVRO, JSONSCHEMA and PROTOBUF need each other; " +
			"for a registered schema, omit type")
	}
	return &ref, nil
}

// produce writes the records and returns all reports.
func (b *batch) produce() []report {
	var results []producer.Result
	var err error
	for len(b.records) > 0 {
		results, err = b.client.Produce(producer.Request{Topic: b.topic, Records: b.records, Create: true})
		missing, ok := errors.AsType[*producer.PartitionError](err)
		if !ok {
			break
		}
		b.dropPartitions(missing)
	}
	var refused *Error
	if err != nil {
		refused = errorOf(b.client, err)
	}
	for i, at := range b.reportOf {
		out, e := &b.reports[at], refused
		if e == nil {
			e = failure(b.client, results[i])
		}
		if e != nil {
			out.fail(e)
			continue
		}
		r := &results[i]
		out.ErrorCode, out.ClusterID, out.Topic = http.StatusOK, b.client.ClusterID(), b.topic
		out.Partition, out.Offset = &r.Partition, (*int64)(&r.Offset)
		if r.Duplicate { // a new field could fail a strict client
			out.Message = producer.DuplicatesNote(1, 1)
		}
		out.Timestamp = time.UnixMilli(r.Timestamp).UTC().Format("2006-01-02T15:04:05.000Z")
	}
	return b.reports
}

// dropPartitions fails the records of partitions that do not exist.
func (b *batch) dropPartitions(missing *producer.PartitionError) {
	kept := 0
	for i, r := range b.records {
		if r.Partition >= missing.Count {
			own := &producer.PartitionError{Topic: b.topic, Partition: r.Partition, Count: missing.Count}
			b.reports[b.reportOf[i]].fail(errorOf(b.client, own))
			continue
		}
		b.records[kept], b.reportOf[kept] = r, b.reportOf[i]
		kept++
	}
	b.records, b.reportOf = b.records[:kept], b.reportOf[:kept]
}

type batchV3 struct {
	Entries []struct {
		ID string `json:"id"`
		recordV3
	} `json:"entries"`
}

func (req batchV3) count() int { return len(req.Entries) }

// ProduceBatch serves POST /v3/clusters/{cluster}/topics/{topic}/records:batch.
func ProduceBatch(w http.ResponseWriter, r *http.Request, c Client) {
	var req batchV3
	err := checkV3(r, c)
	if err == nil {
		err = readBody(c, &req, badRequest)
	}
	seen := map[string]bool{"": true}
	for i := 0; i < len(req.Entries) && err == nil; i++ {
		if seen[req.Entries[i].ID] {
			err = badRequest.with("entry %d needs an id that no other entry has", i+1)
		}
		seen[req.Entries[i].ID] = true
	}
	if err != nil {
		fail(w, typeV3, c, err)
		return
	}
	b := newBatch(c, r.PathValue("topic"))
	for i := range req.Entries {
		if full := b.add(req.Entries[i].ID, &req.Entries[i].recordV3, nil); full != nil {
			fail(w, typeV3, c, tooLarge.with("%s", *kafka.Message(full)))
			return
		}
	}
	successes, failures := []report{}, []report{}
	for _, out := range b.produce() {
		if out.ErrorCode != http.StatusOK {
			failures = append(failures, out)
			continue
		}
		out.ErrorCode = 0
		successes = append(successes, out)
	}
	reply(w, typeV3, http.StatusMultiStatus, map[string][]report{"successes": successes, "failures": failures})
}
