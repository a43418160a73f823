package api

// CatalogConfig is the response to GET /iceberg/v1/config.
type CatalogConfig struct {
	Defaults  map[string]string `json:"defaults"`
	Overrides map[string]string `json:"overrides"`
	Endpoints []string          `json:"endpoints"`
}

// CatalogNamespaces lists the namespaces of the catalog.
type CatalogNamespaces struct {
	Namespaces [][]string `json:"namespaces"`
}

// CatalogNamespace is a namespace of the catalog.
type CatalogNamespace struct {
	Namespace  []string          `json:"namespace"`
	Properties map[string]string `json:"properties"`
}

// CatalogTables lists the tables of a namespace.
type CatalogTables struct {
	Identifiers []CatalogTable `json:"identifiers"`
}

// CatalogTable is the name of a table.
type CatalogTable struct {
	Namespace []string `json:"namespace"`
	Name      string   `json:"name"`
}

// CatalogLoaded is a table with the metadata of its last version, as Iceberg specifies them.
type CatalogLoaded struct {
	MetadataLocation string            `json:"metadata-location"`
	Metadata         any               `json:"metadata"`
	Config           map[string]string `json:"config"`
}

// CatalogProblem is the body of every response of the catalog that reports an error.
type CatalogProblem struct {
	Error CatalogError `json:"error"`
}

// CatalogError is an error in Iceberg's form.
type CatalogError struct {
	Message string `json:"message"`
	Type    string `json:"type"`
	Code    int    `json:"code"`
}
