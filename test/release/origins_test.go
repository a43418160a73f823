//go:build integration

package release

// An origin accounts for files that a package embeds. The licence of a module does not show where
// its data came from, so each embedded file needs an origin.
type origin struct {
	prefix string // of the import path, followed by the file's name
	// digest identifies files that were compared with their source. After a change, compare them
	// again, and correct terms.
	digest string
	terms  string // empty for the module's own work
}

const protobufImports = "chronik/internal/coord/schemas/protobuf/imports/"

var origins = []origin{
	{prefix: protobufImports + "google/type/", digest: "b582d1eabfa432dc", terms: `
Protobuf imports google/type/*.proto
    Copyright 2026 Google LLC. Apache License 2.0, whose text is in LICENSE.
    Unchanged from github.com/googleapis/googleapis at the commit
    f8291d2b89f0017ab078a4c7378069bae5686f6f.`},
	{prefix: protobufImports + "confluent/", digest: "fdf2ed84e6bcfa0c", terms: `
Protobuf imports confluent/meta.proto and confluent/type/*.proto
    By Confluent. Apache License 2.0, whose text is in LICENSE.
    The declarations are those of the module protobuf-types of
    github.com/confluentinc/schema-registry at the commit
    794611bd86d1ce0422581269e2b13a2ab010c7fb, without comments and options for
    Java. That module has this licence, unlike the registry's server.
    confluent/types/decimal.proto only imports confluent/type/decimal.proto.`},
	{prefix: "chronik/internal/views/table/iceberg/manifest", terms: `
Avro schemas of Iceberg's manifests
    Written for chronik. The names, types and IDs of their fields are those of
    Apache Iceberg's table specification, which has the Apache License 2.0.`},
	{prefix: "chronik/internal/base/config/without_effect.txt", terms: `
List of Kafka's configuration keys
    Written for chronik. The names, types and defaults are those of Apache
    Kafka, which has the Apache License 2.0.`},
	{prefix: "golang.org/x/net/publicsuffix/data/", terms: `
Public Suffix List, as compiled into golang.org/x/net/publicsuffix
    Mozilla Public License 2.0: https://mozilla.org/MPL/2.0/
    Its source is https://publicsuffix.org/list/public_suffix_list.dat`},
	// Descriptors of Protobuf's own files, whose notice is in google.golang.org/protobuf.
	{prefix: "google.golang.org/protobuf/internal/editiondefaults/"},
	{prefix: "github.com/bufbuild/protocompile/internal/featuresext/"},
	// The console has no library, font or set of icons from elsewhere. Its static files are named
	// one by one, so that a new one is noticed.
	{prefix: "chronik/internal/node/http/console/static/console.css"},
	{prefix: "chronik/internal/node/http/console/static/console.js"},
	{prefix: "chronik/internal/node/http/console/static/forms.css"},
	{prefix: "chronik/internal/node/http/console/static/json.css"},
	{prefix: "chronik/internal/node/http/console/static/logo.svg"},
	{prefix: "chronik/internal/node/http/console/static/records.css"},
	{prefix: "chronik/internal/node/http/console/static/records.js"},
	{prefix: "chronik/internal/node/http/console/templates/"},
	{prefix: "chronik/internal/node/http/openapi/openapi.json.gz"},
}
