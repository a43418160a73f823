// Package api has the bodies of the requests and responses of the HTTP API, and a [Client] of one
// node. It imports only the packages below internal/base, so that clients do not depend on the
// server, package web. It has no state.
//
// The comments of the types and their fields are the descriptions in the OpenAPI document: after a
// change, run "make docs". Other programs rely on the fields, so only additions are allowed. Start
// reading at cluster.go, or at client.go.
package api
