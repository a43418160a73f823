package nodes

import (
	"fmt"
	"testing"

	"chronik/internal/testing/nodetest"
)

func TestRegistryNamesItsRelease(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, nodetest.WithRegistry)
		nodetest.RegistryOf(t, n).Want("GET", "/v1/metadata/version", "", fmt.Sprintf(`{"version":%q}`, n.Deps.Version))
	})
}

// Clients ask for Protobuf's format before they know the type of a schema.
func TestJSONSchemaIgnoresOtherFormats(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		registry := nodetest.RegistryOf(t, nodetest.Start(t, nodetest.WithRegistry))
		schema := fmt.Sprintf(`"schema":%q`, `{"type":"string"}`)
		registry.Want("POST", "/subjects/names/versions", `{"schemaType":"JSON",`+schema+`}`, `"id":1`)
		registry.Want("GET", "/schemas/ids/1?format=serialized", "", schema)
	})
}
