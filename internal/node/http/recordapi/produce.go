package recordapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"chronik/internal/base/jsonscan"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/record/recordjson"
	"chronik/internal/base/textfile"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/producer"
)

// produceOptions are the parameters of POST /v1/topics/{topic}/records. They mean the same as the
// flags of `chronik produce`.
type produceOptions struct {
	size      producer.Size // the memory of the records read so far
	raw       bool
	key       []byte
	headers   []record.Header
	partition *int32
	dryRun    bool
	schemas   [2]producer.SchemaRef // the schemas of the key and of the value
	encoders  [2]*producer.Encoder
	unused    [2]bool // a record had key_json or value_json, but no schema to encode it with

	partitioner producer.Partitioner
	marked      []recordjson.Origin // of the records with newest_first
}

// schemaParameters are the names of the parameters for each part of a record.
var schemaParameters = [2]struct{ schema, message string }{
	serde.Value: {"schema", "message"}, serde.Key: {"key_schema", "key_message"},
}

func postRecords(q *writeRequest) (any, error) {
	req, o, err := q.produceRequest()
	var results []producer.Result
	var warnings []string
	if err == nil {
		warnings = append(o.warnings(), choosePartitioner(q.r, &req)...)
		results, err = q.produceOldestFirst(req, o.marked)
	}
	if err != nil {
		refused := web.RefusalOf(err)
		if _, ok := errors.AsType[*producer.PartitionError](err); ok {
			refused.Problem.Error += "; with the parameter partition=-1, the keys decide"
			err = refused
		}
		if producer.Retriable(err) {
			refused.Status, err = http.StatusServiceUnavailable, refused
		}
		if refused.Status == http.StatusServiceUnavailable {
			q.r.W.Header().Set("Retry-After", "1")
		}
		return nil, err
	}
	status, view := producedView(results, req.DryRun)
	view.Warnings = append(warnings, q.warningsOf(req.Topic, results)...)
	if status >= http.StatusServiceUnavailable {
		if cause := q.NoController(); cause != "" {
			view.Error += "; " + cause
		}
	}
	if status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests {
		q.r.W.Header().Set("Retry-After", "1")
	}
	q.replyProduced(status, &view)
	return nil, nil
}

// producedView returns the response to a request whose records were sent. Among the error statuses,
// only 422 and 504 mean that some records may have been written.
func producedView(results []producer.Result, dryRun bool) (status int, view api.ProducedView) {
	view.Records = make([]api.ProducedRecord, len(results))
	for i, r := range results {
		out := &view.Records[i]
		*out = api.ProducedRecord{Outcome: api.Written, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp}
		if cause, failed := errors.AsType[*kafka.Error](r.Err); failed {
			out.Outcome, out.Error, out.Code = api.Failed, *kafka.Message(cause), cause.Name
		}
		if r.Unknown {
			out.Outcome = api.Unknown
		} else if r.Duplicate {
			out.Outcome = api.Duplicate
		} else if dryRun && r.Err == nil {
			out.Outcome = api.Checked
		}
	}
	err := producer.Summary(results, dryRun)
	if err == nil {
		return http.StatusOK, view
	}
	refused := web.RefusalOf(err)
	view.Error, view.Code = refused.Problem.Error, refused.Problem.Code
	switch {
	case slices.ContainsFunc(results, func(r producer.Result) bool { return r.Unknown }):
		return http.StatusGatewayTimeout, view
	case slices.ContainsFunc(results, func(r producer.Result) bool { return r.Err == nil }):
		return http.StatusUnprocessableEntity, view
	case producer.Retriable(err):
		return http.StatusServiceUnavailable, view
	case errors.Is(err, kafka.ErrMessageTooLarge):
		return http.StatusRequestEntityTooLarge, view
	}
	return refused.Status, view
}

// produceRequest reads the parameters and the body.
func (q *writeRequest) produceRequest() (req producer.Request, _ *produceOptions, err error) {
	req = producer.Request{Topic: q.r.PathValue("topic"), Create: true}
	o, err := parseProduceOptions(q.r.URL.RawQuery)
	if err != nil {
		return req, nil, err
	}
	o.size = q.Size()
	for part, ref := range o.schemas {
		if ref == (producer.SchemaRef{}) {
			continue
		}
		ref.Topic, ref.Part = req.Topic, serde.Part(part)
		if o.encoders[part], err = q.Encoder(ref); err != nil {
			return req, nil, schemaRefusal(schemaParameters[part].schema, err)
		}
	}
	body, err := io.ReadAll(q.body)
	if _, limited := errors.AsType[*web.Refusal](err); limited {
		return req, nil, err
	} else if err != nil {
		return req, nil, web.Invalid("read the body: %v", err)
	}
	req.Records, err = o.records(body, q.Timestamp().UnixMilli())
	if errors.Is(err, kafka.ErrMessageTooLarge) {
		return req, nil, refuseSize("%s", *kafka.Message(err))
	} else if err != nil {
		return req, nil, web.Invalid("%v", err)
	}
	req.DryRun = o.dryRun
	req.Partitioner = o.partitioner
	return req, o, nil
}

// warnings names the fields that had no effect. Whoever masks a secret in the value_json of an
// export would otherwise copy the secret unawares.
func (o *produceOptions) warnings() (all []string) {
	for part, field := range [2]string{serde.Key: "key_json", serde.Value: "value_json"} {
		if o.unused[part] {
			all = append(all, fmt.Sprintf("%s was ignored, and the original bytes were used; to apply edits to it, add the parameter %s",
				field, schemaParameters[part].schema))
		}
	}
	return all
}

// schemaRefusal returns the response to an error of the registry.
func schemaRefusal(parameter string, err error) error {
	if _, own := errors.AsType[*web.Refusal](err); own {
		return err
	}
	refused := web.RefuseField(parameter, "%v", err)
	if status := schemas.CodeOf(err).Status(); status == 0 || status >= 500 {
		refused.Status = http.StatusServiceUnavailable
	}
	return refused
}

func parseProduceOptions(rawQuery string) (*produceOptions, error) {
	query, err := url.ParseQuery(rawQuery) // URL.Query would silently drop malformed parameters
	if err != nil {
		return nil, web.RefuseField("query", "%v", err)
	}
	o := &produceOptions{}
	for name, values := range query {
		if len(values) > 1 && name != "header" {
			return nil, web.RefuseField(name, "given twice")
		}
		for _, value := range values {
			if want := o.set(name, value); want != "" {
				return nil, web.RefuseField(web.Clip(name), "%s", want)
			}
		}
	}
	if o.partition == nil && o.partitioner != "" && o.partitioner != producer.Auto {
		o.partition = new(int32(producer.AnyPartition))
	}
	for part, names := range schemaParameters {
		if o.schemas[part].Message != "" && !query.Has(names.schema) {
			return nil, web.RefuseField(names.message, "needs the parameter %s", names.schema)
		}
	}
	return o, nil
}

// set sets a parameter, and returns why the parameter is refused; "" if it is valid.
func (o *produceOptions) set(name, value string) (want string) {
	valid := true
	switch name {
	case "format":
		o.raw, valid, want = value == "raw", value == "raw" || value == "json", "want json or raw"
	case "dry_run":
		o.dryRun, valid, want = value == "true", value == "true" || value == "false", "want true or false"
	case "key":
		o.key = []byte(value)
	case "header":
		header, text, ok := strings.Cut(value, "=")
		o.headers = append(o.headers, record.Header{Key: header, Value: []byte(text)})
		valid, want = ok && header != "", "want NAME=VALUE"
	case "partition":
		n, err := strconv.ParseInt(value, 10, 32)
		o.partition, valid, want = new(int32(n)), err == nil && n >= -1, "want a partition, or -1 to let the keys decide"
	case "partitioner":
		o.partitioner = producer.Partitioner(value)
		valid, want = o.partitioner.Valid(), producer.WantPartitioner
	case "schema":
		valid, want = setSchema(&o.schemas[serde.Value], value), wantSchema
	case "key_schema":
		valid, want = setSchema(&o.schemas[serde.Key], value), wantSchema
	case "message":
		o.schemas[serde.Value].Message = value
	case "key_message":
		o.schemas[serde.Key].Message = value
	default:
		return "unknown parameter; want format, key, header, partition, partitioner, " +
			"schema, key_schema, message, key_message or dry_run"
	}
	if valid {
		return ""
	}
	return want
}

const wantSchema = "want SUBJECT, SUBJECT@VERSION or the ID of a schema"

// setSchema reads the name of a schema, and reports whether the name is valid.
func setSchema(ref *producer.SchemaRef, name string) bool {
	if id, err := strconv.ParseInt(name, 10, 32); err == nil {
		ref.ID = int32(id)
		return id > 0
	}
	var guid schemas.GUID
	if guid.UnmarshalText([]byte(name)) == nil && guid.String() == name {
		ref.GUID = guid
		return guid != schemas.GUID{}
	}
	ref.Subject = name
	if at := strings.LastIndexByte(name, '@'); at >= 0 {
		if version, err := strconv.ParseInt(name[at+1:], 10, 32); err == nil && version > 0 || name[at+1:] == "latest" {
			ref.Subject, ref.Version = name[:at], int32(version)
		}
	}
	return ref.Subject != ""
}

const rawHint = `want records such as {"key": "a", "value": {"id": 1}}; to produce the body itself as a value, add ?format=raw`

var errNoEnd = errors.New("the array of records has no end: add the closing ]")

// records returns the records of a body: objects, which may be in arrays.
func (o *produceOptions) records(body []byte, now int64) (records []producer.Record, err error) {
	if o.raw {
		r := producer.Record{Record: record.Record{Timestamp: now, Value: body}, Partition: producer.AnyPartition}
		err := o.complete(&r, printed{})
		return []producer.Record{r}, err
	}
	if !utf8.Valid(body) { // the decoder would replace the invalid bytes
		return nil, errors.New("the body is not UTF-8; send binary data in value_base64, or with ?format=raw")
	}
	body = textfile.TrimMark(body)
	d := jsonscan.NewTextDecoder[recordjson.Input](body)
	var blank, input recordjson.Input
	blank.Headers.Admit = o.size.Admit // two bytes of a body can be a header
	inArray := bytes.HasPrefix(bytes.TrimSpace(body), []byte("["))
	if inArray {
		_, _ = d.Token() // consume the opening bracket
	}
	for d.More() {
		if len(records) == producer.RecordsMax {
			return nil, fmt.Errorf("the body has more than %d records; send them in several requests", producer.RecordsMax)
		}
		input = blank
		r, err := o.decode(d, &input, now)
		if inArray && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)) {
			return nil, errNoEnd
		}
		if err != nil {
			return nil, fmt.Errorf("record %d: %w", len(records)+1, err)
		}
		if err := o.size.Add(&r); err != nil {
			return nil, err
		}
		records = append(records, r)
	}
	if inArray {
		if end, _ := d.Token(); end != json.Delim(']') {
			return nil, errNoEnd
		}
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("unexpected text after record %d", len(records))
	}
	if len(records) == 0 {
		return nil, errors.New("the body has no record: " + rawHint)
	}
	return records, nil
}

// decode reads the next record, by way of an empty input.
func (o *produceOptions) decode(
	d *jsonscan.Decoder[recordjson.Input], input *recordjson.Input, now int64,
) (r producer.Record, err error) {
	if err := d.Decode(input); err != nil {
		return r, fmt.Errorf("%w; %s", recordjson.Explain(err), rawHint)
	}
	if input.Empty() {
		return r, errors.New("it has no key, value or headers; " + rawHint)
	}
	if input.NewestFirst {
		o.marked = append(o.marked, input.Origin())
	}
	in, err := input.Record(recordjson.Verbatim)
	if err != nil {
		return r, err
	}
	if r = (producer.Record{Record: in.Record, Partition: in.Partition}); !in.HasTimestamp {
		r.Timestamp = now
	}
	err = cmp.Or(
		recordjson.PreferJSON(&r.Key, input.KeyJSON, o.encoders[serde.Key] != nil, "key_json needs the parameter key_schema"),
		recordjson.PreferJSON(&r.Value, input.ValueJSON, o.encoders[serde.Value] != nil, "value_json needs the parameter schema"))
	if err == nil {
		err = o.complete(&r, printed{
			serde.Key:   {input.KeyJSON != nil && o.key == nil, in.Key},
			serde.Value: {input.ValueJSON != nil, in.Value},
		})
	}
	return r, err
}

// printed has the original bytes of a key and a value, for an input record that also has them
// decoded in key_json or value_json, as the output of a read does.
type printed [2]struct {
	json  bool
	bytes []byte
}

// complete applies the request's query parameters to a record: headers, key, partition and schemas.
// A null key or value is not encoded with a schema.
func (o *produceOptions) complete(r *producer.Record, was printed) error {
	for part, p := range was {
		if p.json && o.encoders[part] == nil {
			o.unused[part] = true
		}
	}
	if r.Headers = append(r.Headers, o.headers...); o.key != nil {
		r.Key = o.key
	}
	if o.partition != nil {
		r.Partition = *o.partition
	}
	for part, text := range [2][]byte{serde.Key: r.Key, serde.Value: r.Value} {
		e := o.encoders[part]
		if e == nil || text == nil {
			continue
		}
		var done bool
		var err error
		if was[part].json {
			done, err = e.Edit(&r.Record, text, was[part].bytes)
		}
		if !done && err == nil {
			err = e.Encode(&r.Record, text)
		}
		if err != nil && !was[part].json && mayLackQuotes(text, err) {
			if quoted, _ := json.Marshal(string(text)); e.Encode(&r.Record, quoted) == nil {
				continue
			}
		}
		if err != nil {
			return fmt.Errorf("the %v does not fit version %d of %s: %w", serde.Part(part), e.Version.Version, e.Subject, err)
		}
	}
	return nil
}

// mayLackQuotes reports whether a text that a schema has refused may be meant as a string. JSON
// that is only too large for the node must not become one.
func mayLackQuotes(text []byte, refusal error) bool {
	tooLarge := errors.Is(refusal, schema.ErrLimit) && jsonscan.Valid(text) &&
		!jsonscan.Deeper(text, schema.ValueDepthMax)
	return !tooLarge && !errors.Is(refusal, schema.ErrAmbiguous) && utf8.Valid(text)
}
