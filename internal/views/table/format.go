package table

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/registry"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
	"chronik/internal/views/table/typed/avro"
	"chronik/internal/views/table/typed/protobuf"
)

// values says how a topic's values become columns. It has the topic keys chronik.table.value,
// .schema and .message.
type values struct {
	Kind    string `json:"kind"`
	Schema  string `json:"schema,omitempty"`
	Message string `json:"message,omitempty"`
}

// NeedsRegistry is the reason why a table with chronik.table.value=registry cannot be written.
const NeedsRegistry = "chronik.table.value=registry needs a schema registry: start a node with --schemas true " +
	"(in a container, CHRONIK_SCHEMAS=0.0.0.0:8081), or set the broker key schema.registry.url on all nodes"

func valuesOf(t *config.Topic) values { return values{t.TableValue, t.TableSchema, t.TableMessage} }

// format returns the Format for writing the values. decoders come from the node's schema registry.
func (v values) format(decoders *registry.Decoders) (f datafile.Format, err error) {
	defer contain.Recover(&err)
	switch {
	case v.Kind == config.TableAvro && v.Schema != "":
		var d *avro.Decoder
		d, err = avro.New(v.Schema)
		f.Source = typed.One{Decoder: d}
	case v.Kind == config.TableProtobuf && v.Schema != "":
		var file *protobuf.File
		if file, err = protobuf.Compile(v.Schema, nil); err != nil {
			break
		}
		var d *protobuf.Decoder
		d, err = file.Decoder(v.Message)
		f.Source = typed.One{Decoder: d}
	case v.Kind == config.TableAvro, v.Kind == config.TableProtobuf:
		return f, fmt.Errorf("chronik.table.value=%s needs chronik.table.schema; if the schemas are in a registry, set chronik.table.value=registry", v.Kind)
	case v.Kind == config.TableRegistry:
		if decoders == nil {
			return f, errors.New(NeedsRegistry)
		}
		f.Source = decoders
	case v.Kind == config.TableJSON:
		f.Objects = true
		if v.Schema != "" {
			f.Stated, err = schema.ParseTypes(v.Schema)
		}
	}
	if err != nil {
		return f, fmt.Errorf("chronik.table.schema: %w", err)
	}
	return f, nil
}

// declared returns the JSON fields whose types the user has declared.
func (v values) declared() ([]*schema.Field, error) {
	if v.Kind != config.TableJSON {
		return nil, nil
	}
	f, err := v.format(nil)
	return f.Stated, err
}

// format returns the format that a coordinator asks the leaders to write. Below cluster level 5 a
// request has no Values, and only says whether the fields of JSON objects become columns.
func (q *request) format(decoders *registry.Decoders) (datafile.Format, error) {
	if q.Values == nil {
		return datafile.Format{Objects: q.Objects}, nil
	}
	return q.Values.format(decoders)
}

// Check returns an error if a topic with these overrides could not have a table. It parses the
// configured schema. hasSchemas says whether the cluster has the topic of a schema registry.
func Check(c *config.Config, hasSchemas bool, overrides map[string]string) error {
	if !slices.ContainsFunc(slices.Collect(maps.Keys(overrides)), func(k string) bool { return strings.HasPrefix(k, config.TableKey) }) {
		return nil
	}
	t, _ := c.ResolveTopic(overrides) // errors were reported earlier
	v := valuesOf(&t)
	switch {
	case v.Schema != "" && (v.Kind == config.TableBytes || v.Kind == config.TableRegistry):
		return fmt.Errorf("chronik.table.schema has no effect with chronik.table.value=%s: set avro, protobuf or json, or remove the schema", v.Kind)
	case v.Message != "" && v.Kind != config.TableProtobuf:
		return fmt.Errorf("chronik.table.message has no effect with chronik.table.value=%s: set protobuf, or remove the message", v.Kind)
	}
	var decoders *registry.Decoders
	if len(c.Registry.URLs) > 0 || c.Schemas != "" || hasSchemas {
		decoders = new(registry.Decoders)
	}
	if _, chosen := overrides["chronik.table.value"]; !chosen && !t.Table && v.Schema == "" {
		return nil // the broker's default for chronik.table.value concerns only topics with tables
	}
	_, err := v.format(decoders)
	return err
}
