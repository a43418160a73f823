package schemaapi

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"chronik/internal/base/budget"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/node/http/web"
)

// call is a request with its response.
type call struct {
	api      *API
	registry *schemas.Service
	ctx      context.Context
	r        *http.Request
	client   web.CustomClient

	context   string // the context of subjects whose name includes none
	inContext bool   // the path begins with a context
	dryRun    string // dryRun or dryRunStep if the path asks for a dry run
	args      [2]string
	argCount  int

	status  int
	out     []byte
	warning string // for api.WarningHeader
}

// writer returns the registry's writer, or its dry-run version.
func (c *call) writer() schemas.Writer {
	client := budget.Client{User: c.client.Principal(), ID: c.r.UserAgent()}
	if c.dryRun != "" {
		return c.registry.DryRun(c.dryRun == dryRunStep).For(client)
	}
	return c.registry.For(client)
}

// param returns the first value of a query parameter, without the allocations of url.Values.
func (c *call) param(name string) string {
	for pair := range strings.SplitSeq(c.r.URL.RawQuery, "&") {
		if key, value, _ := strings.Cut(pair, "="); key == name {
			if plain, err := url.QueryUnescape(value); err == nil {
				return plain
			}
			return value
		}
	}
	return ""
}

// flag returns a boolean parameter. Python's clients write True.
func (c *call) flag(name string) bool { return strings.EqualFold(c.param(name), "true") }

// scope returns the subject or context that the path names, or else the call's context.
func (c *call) scope() string { return schemas.Qualify(c.context, c.args[0]) }

// version returns the number in the path after the subject.
func (c *call) version() (int32, error) {
	text := c.args[1]
	if strings.EqualFold(text, "latest") || text == "-1" {
		return schemas.Latest, nil
	}
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil || n < 1 {
		return 0, schemas.InvalidVersion.With(`The version %.40q is not valid; want 1 to %d, or "latest".`, text, math.MaxInt32)
	}
	return int32(n), nil
}

// prefix returns the parameter subjectPrefix. If the parameter is missing and the path names no
// context, it returns def.
func (c *call) prefix(def string) string {
	switch prefix := c.param("subjectPrefix"); {
	case strings.HasPrefix(prefix, schemas.AllContexts):
		return prefix
	case !c.inContext && !c.r.URL.Query().Has("subjectPrefix"):
		return def
	default:
		return schemas.Qualify(c.context, prefix)
	}
}

// paged applies the parameters offset and limit. The result is never nil, which JSON would encode
// as null.
func paged[T any](c *call, list []T) []T {
	offset, _ := strconv.Atoi(c.param("offset"))
	list = list[min(max(offset, 0), len(list)):]
	if limit, _ := strconv.Atoi(c.param("limit")); limit > 0 {
		list = list[:min(limit, len(list))]
	}
	if list == nil {
		return []T{}
	}
	return list
}

// decode reads the body. It ignores unknown fields, which newer clients send.
func (c *call) decode(into any) error {
	tooLarge := func() error {
		// Read the rest of the body: a client that is still sending would otherwise get a
		// connection reset instead of the error.
		_, _ = io.CopyN(io.Discard, c.r.Body, 16*bodyMax)
		return schemas.TooLarge.With("The request has more than %d bytes; split the schema into several, with references.", bodyMax)
	}
	if c.r.ContentLength > bodyMax {
		return tooLarge()
	}
	body, err := io.ReadAll(io.LimitReader(c.r.Body, bodyMax+1))
	if len(body) > bodyMax {
		return tooLarge()
	}
	if err == nil {
		err = json.Unmarshal(body, into)
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field == "schema" {
		return badRequest.With(`The field "schema" must be a string with the schema's text, not a JSON %s.`, wrong.Value)
	}
	if err != nil {
		return badRequest.With("The body is not the JSON object that this route takes: %v.", err)
	}
	return nil
}

// reply sets a value as the body of the response.
func (c *call) reply(value any) error {
	c.out = schemas.AppendJSON(c.out[:0], value)
	return nil
}

// modern reports whether the client has declared that it ignores unknown fields. Old Java clients
// fail on them.
func (c *call) modern() bool {
	values := c.r.Header[acceptsAllFields]
	return len(values) > 0 && strings.EqualFold(values[0], "true")
}

// fromJava reports whether the client may be Confluent's Java client, which fails on unknown fields
// before version 6.2. Others, such as franz-go, expect the GUID of a version without asking for it.
func (c *call) fromJava() bool { return strings.HasPrefix(c.r.UserAgent(), "Java/") }

// fields selects the properties of a version that a response has in addition to its schema.
type fields uint8

const (
	withSubject fields = 1 << iota
	withVersion
	withID
	withGUID
)

// appendVersion appends a version as an object, in the formats that the parameters ask for.
func (c *call) appendVersion(v schemas.Version, f fields) error {
	text, err := c.registry.Format(c.ctx, v, c.param("format"))
	if err != nil {
		return err
	}
	b, modern := append(c.out, '{'), c.modern()
	if f&withSubject != 0 {
		b = append(jsontree.AppendWireString(append(b, `"subject":`...), v.Subject), ',')
	}
	if f&withVersion != 0 {
		b = append(strconv.AppendInt(append(b, `"version":`...), int64(v.Version), 10), ',')
	}
	if f&withID != 0 {
		b = append(strconv.AppendInt(append(b, `"id":`...), int64(v.ID), 10), ',')
	}
	if f&withGUID != 0 || modern || f&withID != 0 && !c.fromJava() {
		b, _ = v.GUID.AppendText(append(b, `"guid":"`...)) // never fails
		b = append(b, `",`...)
	}
	b = c.withReferences(v).AppendFields(b, text)
	if f&withVersion != 0 && v.Deleted && modern {
		b = append(b, `,"deleted":true`...)
	}
	c.out = append(b, '}')
	return nil
}

// withReferences returns the schema of a version; with referenceFormat=qualified, its references
// name their contexts.
func (c *call) withReferences(v schemas.Version) *schemas.Schema {
	if len(v.References) == 0 || c.param("referenceFormat") != "qualified" {
		return v.Schema
	}
	context, _ := schemas.Split(v.Subject)
	s := &schemas.Schema{Type: v.Type, Metadata: v.Metadata, RuleSet: v.RuleSet}
	for _, r := range v.References {
		r.Subject = schemas.Qualify(context, r.Subject)
		s.References = append(s.References, r)
	}
	return s
}

// replyText sets the schema text of a version as the body of the response.
func (c *call) replyText(v schemas.Version) error {
	text, err := c.registry.Format(c.ctx, v, c.param("format"))
	c.out = append(c.out[:0], text...)
	return err
}
