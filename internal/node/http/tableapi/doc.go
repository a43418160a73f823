// Package tableapi has the routes, metrics and health checks of the Iceberg tables of topics, and a
// read-only Iceberg REST catalog. Package table writes the tables.
package tableapi
