package httpapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"chronik/internal/base/kafka"
	"chronik/internal/base/textfile"
	"chronik/internal/base/units"
	"chronik/internal/node/http/api"
)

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
	case *api.OffsetsChange, *api.NewLink, *api.LinkChange: // a login may have a bundle of authorities
		limit = offsetsBodyMax
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
		return refuse(http.StatusRequestEntityTooLarge, kafka.ErrInvalidRequest.With("the body is larger than %d bytes", limit))
	} else if err != nil {
		return refuse(http.StatusBadRequest, kafka.ErrInvalidRequest.With("read the body: %v", err))
	}
	if len(body) == 0 {
		return nil
	}
	v := reflect.ValueOf(into).Elem()
	if v.NumField() == 0 {
		return refuse(http.StatusBadRequest, kafka.ErrInvalidRequest.With("%s %s takes no body", r.Method, r.URL.Path))
	}
	if !utf8.Valid(body) {
		return refuse(http.StatusBadRequest, kafka.ErrInvalidRequest.With("the body is not UTF-8"))
	}
	if kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); kind != "application/json" {
		return refuse(http.StatusUnsupportedMediaType, kafka.ErrInvalidRequest.With("want a body with Content-Type: application/json"))
	}
	body = textfile.TrimMark(body)
	if e, malformed := errors.AsType[*json.SyntaxError](json.Unmarshal(body, &struct{}{})); malformed {
		return refuse(http.StatusBadRequest,
			kafka.ErrInvalidRequest.With("the body is not valid JSON: %v, at byte %d", e, e.Offset))
	}
	if field, err := decodeValue(body, "", v); err != nil {
		if field != "" {
			err = fmt.Errorf("%s: %w", field, err)
		}
		refused := refuse(http.StatusBadRequest, kafka.ErrInvalidRequest.With("%v", err))
		refused.problem.Field = field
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
			if string(value) != "null" || element.Kind() != reflect.Pointer { // null removes a key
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

// decodeNamed is decodeValue for a member of an object. A duration or a size, as its name says, may
// be a string with a unit.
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
		return "a list of numbers"
	}
	return "a number in the range of " + t.Kind().String()
}
