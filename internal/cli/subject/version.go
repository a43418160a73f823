package subject

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"chronik/internal/base/textfile"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

// Version is a schema in the form of the REST API. It has no subject if it was found by its ID.
type Version struct {
	Subject    string              `json:"subject,omitempty"`
	Version    int32               `json:"version,omitempty"`
	ID         int32               `json:"id"`
	Type       schema.Type         `json:"schemaType"`
	References []schemas.Reference `json:"references,omitempty"`
	Metadata   json.RawMessage     `json:"metadata,omitempty"`
	RuleSet    json.RawMessage     `json:"ruleSet,omitempty"`
	Text       string              `json:"schema"`
	Deleted    bool                `json:"deleted,omitempty"`
}

// String returns SUBJECT@VERSION, or the ID.
func (v Version) String() string {
	if v.Subject == "" {
		return fmt.Sprint("ID ", v.ID)
	}
	return fmt.Sprint(v.Subject, "@", v.Version)
}

// Request returns the body that registers, looks up or checks the schema.
func (v Version) Request() map[string]any {
	body := map[string]any{"schema": v.Text, "schemaType": v.Type}
	if len(v.References) > 0 {
		body["references"] = v.References
	}
	if v.Metadata != nil {
		body["metadata"] = v.Metadata
	}
	if v.RuleSet != nil {
		body["ruleSet"] = v.RuleSet
	}
	return body
}

// Path returns the path of a subject.
func Path(subject string) string { return "/subjects/" + url.PathEscape(subject) }

// Code returns the registry's code of an error; 0 if it has none.
func Code(err error) schemas.Code {
	if r, ok := errors.AsType[*serde.Refusal](err); ok {
		return schemas.Code(r.Code)
	}
	return 0
}

// NotFound reports whether a registry has said that a subject, version, schema or setting does not
// exist. The status 404 alone can mean a wrong address.
func NotFound(err error) bool { return Code(err)/100 == http.StatusNotFound }

// Explain shortens the error for a refused request to the registry's message, and adds advice.
func Explain(err error) error {
	r, ok := errors.AsType[*serde.Refusal](err)
	switch {
	case Code(err) == schemas.SubjectNotFound:
		return fmt.Errorf("%s\n`chronik schema list` shows all subjects", output.Printable(r.Message))
	case Code(err) == schemas.InvalidSchema && strings.Contains(r.Message, "among the references"):
		return fmt.Errorf("%s. Register that schema first, and give `chronik schema` the flag --reference NAME=SUBJECT",
			strings.TrimSuffix(output.Printable(r.Message), "."))
	case NotFound(err),
		ok && r.Message != "" && (r.Status == http.StatusConflict || r.Status == http.StatusUnprocessableEntity):
		return errors.New(output.Printable(r.Message))
	}
	return err
}

// Get returns the schema with a name: SUBJECT, SUBJECT@VERSION or an ID. A version that is named by
// its number may be deleted softly.
func Get(ctx context.Context, c *serde.Client, name string) (v Version, err error) {
	subject, version := Split(name)
	path := Path(subject) + "/versions/" + cmp.Or(version, Latest)
	if isNumber(name) {
		path = "/schemas/ids/" + name
		_, _ = fmt.Sscan(name, &v.ID)
	} else if isNumber(version) {
		path += "?deleted=true"
	}
	if err := c.Do(ctx, http.MethodGet, path, nil, &v); err != nil {
		return v, err
	}
	v.Type = cmp.Or(v.Type, schema.Avro)
	return v, nil
}

// LookUp returns the version of a subject that equals the schema v.
func LookUp(ctx context.Context, c *serde.Client, subject string, v Version, normalize bool) (Version, error) {
	var found Version
	err := c.Do(ctx, http.MethodPost, Path(subject)+Normalize(normalize), v.Request(), &found)
	if err == nil && found.Subject != subject {
		// For a subject that does not exist, registries search all contexts. So check the subject
		// by listing its versions, which follows only aliases.
		err = c.Do(ctx, http.MethodGet, Path(subject)+"/versions", nil, nil)
	}
	found.Type = cmp.Or(found.Type, schema.Avro)
	return found, err
}

// Register adds the schema v to a subject unless it is there. It returns its version, and whether
// it was added.
func Register(ctx context.Context, c *serde.Client, subject string, v Version, normalize bool) (Version, bool, error) {
	if found, err := LookUp(ctx, c, subject, v, normalize); !NotFound(err) {
		return found, false, err
	}
	if err := c.Do(ctx, http.MethodPost, Path(subject)+"/versions"+Normalize(normalize), v.Request(), nil); err != nil {
		return v, false, err
	}
	found, err := LookUp(ctx, c, subject, v, normalize) // not all registries respond with the version
	if err != nil {
		err = fmt.Errorf("the schema is registered, but its version is not known: %w", err)
	}
	return found, true, err
}

// Normalize returns the query for a request with a schema.
func Normalize(normalize bool) string { return fmt.Sprint("?normalize=", normalize) }

// Source returns the text of a version with its references.
func Source(ctx context.Context, c *serde.Client, v Version) (*schema.Source, error) {
	return c.For(v.Subject).Schema(ctx, serde.ID{Number: uint32(v.ID)})
}

// Latest stands for the highest version that is not deleted.
const Latest = "latest"

// Split returns the parts of SUBJECT@VERSION. The version is a number, Latest, or empty.
func Split(name string) (subject, version string) {
	if at := strings.LastIndexByte(name, '@'); at > 0 && (isNumber(name[at+1:]) || name[at+1:] == Latest) {
		return name[:at], name[at+1:]
	}
	return name, ""
}

func isNumber(text string) bool {
	_, err := strconv.ParseUint(text, 10, 31)
	return err == nil
}

// IsFile reports whether the name of a schema is that of a file. A subject with such a name is
// written with its version.
func IsFile(name string) bool { return typeOf(name) != "" }

func typeOf(file string) schema.Type {
	switch strings.ToLower(filepath.Ext(file)) {
	case ".avsc":
		return schema.Avro
	case ".proto":
		return schema.Protobuf
	case ".json":
		return schema.JSON
	}
	return ""
}

// Read reads a schema from a file, or from stdin for "-". Without a type, the file's name says it.
func Read(file string, stdin io.Reader, t schema.Type) (Version, error) {
	if t == "" && typeOf(file) == "" {
		return Version{}, exit.Usagef("%s: cannot tell the schema's type from the file name: "+
			"end it with .avsc, .proto or .json, or set --type", file)
	}
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return Version{}, exit.Usage(err)
		}
		defer func() { _ = f.Close() }()
		stdin = f
	}
	text, err := io.ReadAll(io.LimitReader(stdin, schema.TotalBytesMax+1))
	if len(text) > schema.TotalBytesMax {
		err = fmt.Errorf("a schema has at most %d bytes", schema.TextBytesMax)
	}
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return Version{}, exit.Usagef("%s: %w", file, err)
	}
	if t == "" {
		if t = typeOf(file); t == schema.JSON && isAvro(text) {
			t = schema.Avro
		}
	}
	return Version{Type: t, Text: string(text)}, nil
}

// isAvro reports whether a JSON text has a type that only Avro has.
func isAvro(text []byte) bool {
	var root struct{ Type string }
	return json.Unmarshal(text, &root) == nil && (root.Type == "record" || root.Type == "enum" || root.Type == "fixed")
}
