// Package openapi serves the OpenAPI document of /v1. TestOpenAPI in package nodes generates
// openapi.json from the routes and from the types of package api.
package openapi
