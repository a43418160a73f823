package console

import (
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"chronik/internal/base/record/decoder"
	"chronik/internal/base/shell"
	"chronik/internal/node/http/api"
	"chronik/internal/node/records/export"
)

func produceRoutes() []route {
	return []route{{path: "produce", section: "topics", action: withExamples(produceRecord), needs: needs{"POST /v1/topics/{topic}/records"}}}
}

func produceRecord(r *request) (*form, error) {
	topic := r.param("topic")
	// A topic with a subject expects encoded records. Without a registry, there is no such hint.
	usual := map[string]string{}
	for _, s := range load[api.SubjectPage](r, href(v1("subjects"), "topic", topic)).Value.Subjects {
		usual[strings.TrimPrefix(s.Subject, topic+"-")] = "schema"
	}
	return &form{
		Title: "Produce a record", Verb: "Produce", Direct: true,
		Back: href("records", "topic", topic), Crumbs: topicCrumbs(topic),
		Fields: produceFields(topic, usual),
		Change: func() (change, error) { return planProduce(r, topic, nil) },
	}, nil
}

// produceFields returns the fields that planProduce reads. usual has the initial formats of "key"
// and "value".
func produceFields(topic string, usual map[string]string) []field {
	formats := func(text string) []option {
		options := []option{
			{"text", text}, {"schema", "JSON, encoded with a schema"}, {"hex", "Bytes in hexadecimal"},
			{"base64", "Bytes in base64"},
		}
		for _, name := range decoder.Fixed {
			options = append(options, option{string(name), fmt.Sprintf("%s, in %d bytes", name, name.Size())})
		}
		return options
	}
	return []field{
		{Name: "key", Label: "Key", Exact: true, Help: "Leave it empty for a null key."},
		{Name: "key_format", Label: "The key is", Kind: "select", Value: usual["key"], Options: formats("Text")},
		{Name: "value", Label: "Value", Kind: "textarea", Placeholder: `{"id": 4711}`},
		{
			Name: "value_format", Label: "The value is", Kind: "select", Value: usual["value"],
			Options: append(formats("Text or JSON, as it is"), option{"null", "Null, which deletes the key in a compacted topic"}),
		},
		{
			Name: "schema", Label: "Schema of the value", Placeholder: topic + "-value",
			Help: "Only for a value that is encoded: SUBJECT, SUBJECT@VERSION or an ID. A key uses " + topic + "-key.",
		},
		{Name: "headers", Label: "Headers", Kind: "textarea", Placeholder: "name=value", Help: `One on each line. For bytes or null: {"name": "a", "value_base64": "AP8="}.`},
		{Name: "partition", Label: "Partition", Kind: "number", Help: "Leave it empty to let the key decide."},
		partitionerField(),
	}
}

// autoPartitioner makes /v1 sample the topic's keys.
const autoPartitioner = "auto"

func partitionerField() field {
	return field{
		Name: "partitioner", Label: "Partitioner", Kind: "select", Help: "How a key decides its partition.",
		Options: []option{
			{autoPartitioner, "Like the keys in the topic, or else murmur2"}, {"murmur2", "murmur2, as in Java"},
			{"crc32", "crc32, as in librdkafka"}, {"fnv1a", "fnv1a, as in Sarama"},
		},
	}
}

func partitionerOf(r *request) string { return cmp.Or(r.param("partitioner"), autoPartitioner) }

// produced is the data of the template "produce-details".
type produced struct {
	api.ProducedView
	Topic, Again string `json:"-"`
}

// planProduce plans producing the record of a form. originals has the bytes of "key" and "value" if
// the form is an edit of a record.
func planProduce(r *request, topic string, originals map[string][]byte) (c change, err error) {
	var body api.NewRecord
	path, flags := v1("topics", topic, "records"), []string{"--format", "json"}
	schema := strings.TrimSpace(r.param("schema"))
	if r.param("key") != "" || r.param("key_format") == api.TypeEmpty {
		if body.Key, body.KeyBase64, err = formPart(r, "key"); err != nil {
			return c, err
		}
		if r.param("key_format") == "schema" {
			name := cmp.Or(r.param("key_schema"), topic+"-key")
			path, flags = href(path, "key_schema", name), append(flags, "--key-schema", name)
			if text := []byte(r.param("key")); len(originals["key"]) > 0 && json.Valid(text) {
				body.Key, body.KeyJSON, body.KeyBase64 = nil, text, base64.StdEncoding.EncodeToString(originals["key"])
			}
		}
	}
	if body.Value, body.ValueBase64, err = formPart(r, "value"); err != nil {
		return c, err
	}
	if r.param("value_format") == "schema" {
		schema = cmp.Or(schema, topic+"-value")
		path, flags = href(path, "schema", schema), append(flags, "--schema", schema)
		if text := []byte(r.param("value")); len(originals["value"]) > 0 && json.Valid(text) {
			body.Value, body.ValueJSON, body.ValueBase64 = nil, text, base64.StdEncoding.EncodeToString(originals["value"])
		}
	} else if schema != "" {
		return c, badField("schema", `it is used only if the value is "JSON, encoded with a schema"`)
	}
	if body.Headers, err = formHeaders(r.param("headers")); err != nil {
		return c, err
	}
	if body.Partition, err = number[int32](r, "partition"); err != nil {
		return c, err
	}
	if body.Partition == nil && (body.Key != nil || body.KeyBase64 != "") {
		path = href(path, "partitioner", partitionerOf(r))
		if partitionerOf(r) != autoPartitioner {
			flags = append(flags, "--partitioner", partitionerOf(r))
		}
	}
	result := &produced{Topic: topic, Again: href("produce", "topic", topic)}
	c = change{
		Result: result, Details: "produce-details", Did: "The record is durable on all in-sync replicas.",
		Next: anchor{Label: "Show the records", URL: href("records", "topic", topic)},
		Run: func(dryRun bool) error {
			if err := checkTopicExists(r, topic); err != nil {
				return err
			}
			return change{Method: http.MethodPost, Path: path, Body: body, Result: result}.run(r, dryRun)
		},
	}
	if line := plainJSON(body); len(line) <= pageBytes && !slices.ContainsFunc(flags, isGUID) {
		c.Command = `printf '%s\n' ` + shell.Word(string(line)) + " | " + commandOn("produce", topic, flags...)
	}
	return c, nil
}

// checkTopicExists refuses a topic that is mistyped or deleted, which /v1 would create.
func checkTopicExists(r *request, topic string) error {
	switch err := r.get(v1("topics", topic), nil); {
	case api.Status(err) == http.StatusNotFound:
		return &fieldError{"to", statusError(http.StatusNotFound,
			"nothing was written, because there is no topic %s: check the name, or create the topic first", topic)}
	case !refused(err): // the write has its own permission
		return err
	}
	return nil
}

// isGUID reports whether a schema is named by its GUID, which chronik produce does not accept.
func isGUID(name string) bool {
	_, err := decoder.UUID.Encode(name)
	return err == nil
}

// formPart returns the key or the value of the form as a JSON string or null, or else in base64.
func formPart(r *request, name string) (text json.RawMessage, encoded string, err error) {
	given := strings.ReplaceAll(r.param(name), "\r\n", "\n") // browsers send every line end as \r\n
	digits := strings.Join(strings.Fields(given), "")
	var data []byte
	switch format := r.param(name + "_format"); format {
	case "", "text", "schema", api.TypeEmpty:
		if data = []byte(given); utf8.Valid(data) {
			return plainJSON(given), "", nil
		}
	case "null":
		if given != "" {
			return nil, "", badField(name, "a null %s has no text: empty the field, or choose another format", name)
		}
		return json.RawMessage("null"), "", nil
	case "hex":
		if data, err = hex.DecodeString(digits); err != nil {
			return nil, "", badField(name, "want pairs of hexadecimal digits, such as 00 ff 1a")
		}
	case "base64":
		if data, err = base64.StdEncoding.DecodeString(digits); err != nil {
			return nil, "", badField(name, "%v", err)
		}
	default:
		if decoder.Name(format).Size() == 0 {
			return nil, "", badField(name+"_format", "%q is not a format", format)
		}
		if data, err = decoder.Name(format).Encode(strings.TrimSpace(given)); err != nil {
			return nil, "", badField(name, "%v", err)
		}
	}
	if len(data) == 0 {
		return plainJSON(""), "", nil
	}
	return nil, base64.StdEncoding.EncodeToString(data), nil
}

// formHeaders returns lines of the form NAME=VALUE as a list, in which names can repeat. A line can
// also be a header as /v1 has it, which can be binary or null.
func formHeaders(text string) (json.RawMessage, error) {
	var headers []any
	for line := range strings.Lines(text) {
		if line = strings.TrimRight(line, "\r\n"); strings.TrimSpace(line) == "" {
			continue
		}
		if strings.HasPrefix(line, `{"name`) && json.Valid([]byte(line)) {
			headers = append(headers, json.RawMessage(line))
			continue
		}
		name, value, ok := strings.Cut(line, "=")
		if !ok || name == "" {
			return nil, badField("headers", "%.40q: want NAME=VALUE", line)
		}
		headers = append(headers, api.HeaderOf([]byte(name), []byte(value)))
	}
	if headers == nil {
		return nil, nil
	}
	return plainJSON(headers), nil
}

// plainJSON is json.Marshal for a command line, in which <, > and & should stay readable.
func plainJSON(v any) []byte { return export.AppendJSON(nil, v) }
