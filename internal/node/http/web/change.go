package web

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/textfile"
	"chronik/internal/base/units"
	"chronik/internal/node/http/api"
)

// ChangeMax is the timeout of a change; longer than an election.
const ChangeMax = 20 * time.Second

// NoBody is the body of a request that takes no body.
type NoBody struct{}

// Change returns a route that changes the cluster. run is called once the client is admitted and
// the whole request is understood. flags are the boolean parameters besides dry_run.
func Change[Body any](pattern string, run func(context.Context, *Request, *Body) (api.ResultView, error), flags ...string) Route {
	return Route{Pattern: pattern, Access: Modify, Pool: Changes, logged: true, Handle: func(r *Request) (any, error) {
		body := new(Body)
		if err := r.Accept(body, flags...); err != nil {
			return nil, err
		}
		if err := r.guardFields(body); err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(r.Context(), ChangeMax)
		defer cancel()
		view, err := run(ctx, r, body)
		if err != nil {
			return nil, r.node.explainTimeout(err, r.DryRun)
		}
		r.node.Logger().Info("changed over HTTP", "method", r.Method, "path", r.URL.Path, "principal", r.Client.Principal, "dry_run", r.DryRun)
		view.DryRun, view.Offset = r.DryRun, int64(r.node.Metadata.Image().Offset())
		if r.Method == http.MethodPost && !r.DryRun {
			r.Status = http.StatusCreated
		}
		return view, nil
	}}
}

// Accept reads the parameters and the body of a change, and refuses all that it does not know: a
// misspelled dry_run must not start the change.
func (r *Request) Accept(body any, flags ...string) error {
	query, err := url.ParseQuery(r.URL.RawQuery) // URL.Query would silently drop malformed parameters
	if err != nil {
		return RefuseField("query", "%v", err)
	}
	flags, r.Flags = append([]string{"dry_run"}, flags...), map[string]bool{}
	for name, values := range query {
		if !slices.Contains(flags, name) {
			return RefuseField(name, "unknown parameter; want %s", strings.Join(flags, " or "))
		}
		if len(values) != 1 || values[0] != "true" && values[0] != "false" {
			return RefuseField(name, "want true or false")
		}
		r.Flags[name] = values[0] == "true"
	}
	r.DryRun = r.Flags["dry_run"]
	return decodeBody(r.W, r.Request, body)
}

// CallHere runs a request of Kafka's API on this node. Produce and Fetch can fail without a
// response, and need [Client.Call].
func (r *Request) CallHere(ctx context.Context, req kmsg.Request) kmsg.Response {
	resp, err := r.Client.Call(ctx, r.node.NodeID, req)
	if err != nil {
		panic(fmt.Sprintf("%s has no response: %v", kmsg.NameForKey(req.Key()), err))
	}
	return resp
}

// Needs returns a refusal if the client lacks a permission on the cluster. A handler must call it
// before any step whose error could reveal something about the cluster.
func (r *Request) Needs(o acl.Operation) error {
	return r.Client.Require(o, acl.Cluster, acl.ClusterName)
}

// PathNode returns the broker that the path names, if the client has a permission on the cluster.
func (r *Request) PathNode(o acl.Operation) (kafka.BrokerID, error) {
	if err := r.Needs(o); err != nil {
		return 0, err
	}
	return FindNode(r.node.Metadata.Image(), r.PathValue("node"))
}

// CheckKeys refuses a change of configuration that is empty, or that removes a key which check
// refuses: Kafka's API removes any name without an error. own has the keys that are set, which
// include those of a newer release.
func CheckKeys(values map[string]*string, own map[string]string, check func(key string) error) error {
	if len(values) == 0 {
		return RefuseField("config", "want at least one key")
	}
	for key, value := range values {
		if _, set := own[key]; value == nil && !set && check(key) != nil {
			return RefuseField("config", "%v", check(key))
		}
	}
	return nil
}

// bodyMax is the maximum size of a request's body.
const bodyMax = 64 << 10

// offsetsBodyMax is the maximum size of a body that lists partitions, enough for 200,000.
const offsetsBodyMax = 4 << 20

// decodeBody decodes the request's JSON body into a struct. Unknown, repeated and null fields are
// errors, so that a misspelled change does not become a different change. A struct without fields
// accepts no body; for other structs, a missing body means an empty object.
func decodeBody(w http.ResponseWriter, r *http.Request, into any) error {
	limit := int64(bodyMax)
	switch into.(type) {
	case *api.OffsetsChange, *api.NewLink, *api.LinkChange, *api.NewSchema: // a link's login may include a large bundle of CA certificates
		limit = offsetsBodyMax
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
		return Refuse(http.StatusRequestEntityTooLarge, kafka.ErrInvalidRequest.With("the body is larger than %d bytes", limit))
	} else if err != nil {
		return Invalid("read the body: %v", err)
	}
	if len(body) == 0 {
		return nil
	}
	v := reflect.ValueOf(into).Elem()
	if v.NumField() == 0 {
		return Invalid("%s %s takes no body", r.Method, r.URL.Path)
	}
	if !utf8.Valid(body) {
		return Invalid("the body is not UTF-8")
	}
	if kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); kind != "application/json" {
		return Refuse(http.StatusUnsupportedMediaType, kafka.ErrInvalidRequest.With("want a body with Content-Type: application/json"))
	}
	body = textfile.TrimMark(body)
	if e, malformed := errors.AsType[*json.SyntaxError](json.Unmarshal(body, &struct{}{})); malformed {
		return Invalid("the body is not valid JSON: %v, at byte %d", e, e.Offset)
	}
	if field, err := decodeValue(body, "", v); err != nil {
		if field != "" {
			err = fmt.Errorf("%s: %w", field, err)
		}
		refused := Invalid("%v", err)
		refused.Problem.Field = field
		return refused
	}
	return nil
}

// decodeValue decodes valid JSON. With an error, it returns the path of the field.
func decodeValue(text json.RawMessage, path string, into reflect.Value) (field string, err error) {
	switch {
	case string(text) == "null":
		return path, errors.New("must not be null")
	case into.Kind() == reflect.Pointer:
		into.Set(reflect.New(into.Type().Elem()))
		return decodeValue(text, path, into.Elem())
	case into.Kind() == reflect.Struct, into.Kind() == reflect.Map:
		return decodeObject(text, path, into)
	}
	if err := json.Unmarshal(text, into.Addr().Interface()); err != nil {
		return path, fmt.Errorf("want %s", kindOf(into.Type()))
	}
	return "", nil
}

func decodeObject(text json.RawMessage, path string, into reflect.Value) (field string, err error) {
	in := json.NewDecoder(bytes.NewReader(text))
	if start, _ := in.Token(); start != json.Delim('{') {
		return path, errors.New("want an object")
	}
	if into.Kind() == reflect.Map {
		into.Set(reflect.MakeMap(into.Type()))
	}
	seen := map[string]bool{}
	for in.More() {
		token, _ := in.Token() // the text is valid JSON
		name := token.(string)
		at := strings.TrimPrefix(path+"."+name, ".")
		var value json.RawMessage
		if err := in.Decode(&value); err != nil {
			return at, err
		}
		if seen[name] {
			return at, errors.New("given twice")
		}
		seen[name] = true
		if into.Kind() == reflect.Map {
			element := reflect.New(into.Type().Elem()).Elem()
			// JSON null stays a nil pointer, which asks to remove the key.
			if string(value) != "null" || element.Kind() != reflect.Pointer {
				if field, err := decodeNamed(name, value, at, element); err != nil {
					return field, err
				}
			}
			into.SetMapIndex(reflect.ValueOf(name), element)
			continue
		}
		fields := fieldsOf(into.Type())
		i := slices.Index(fields, name)
		if i < 0 {
			return at, fmt.Errorf("unknown field; want %s", strings.Join(fields, ", "))
		}
		if field, err := decodeNamed(name, value, at, into.Field(i)); err != nil {
			return field, err
		}
	}
	return "", nil
}

// decodeNamed is like decodeValue, for a member of an object. If the member's name shows that it is
// a duration or a size, its value may be a string with a unit.
func decodeNamed(name string, text json.RawMessage, path string, into reflect.Value) (field string, err error) {
	var given string
	if json.Unmarshal(text, &given) != nil {
		return decodeValue(text, path, into)
	}
	switch plain, err := units.Plain(name, given); {
	case err != nil:
		return path, err
	case plain == given:
	case into.Kind() == reflect.String, into.Type() == reflect.TypeFor[*string]():
		text = json.RawMessage(`"` + plain + `"`)
	default:
		text = json.RawMessage(plain)
	}
	return decodeValue(text, path, into)
}

// fieldsOf returns the names of a struct's fields in JSON, in their order.
func fieldsOf(t reflect.Type) (names []string) {
	for i := range t.NumField() {
		name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
		names = append(names, name)
	}
	return names
}

// kindOf describes a type in errors.
func kindOf(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Bool:
		return "true or false"
	case reflect.String:
		return "a string"
	case reflect.Slice:
		if t.Elem().Kind() == reflect.String {
			return "a list of strings"
		}
		if t.Elem().Kind() == reflect.Struct {
			return "a list of objects"
		}
		return "a list of numbers"
	}
	return "a number in the range of " + t.Kind().String()
}
