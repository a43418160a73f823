// Package certs loads, reloads and checks certificate files, and issues certificates.
//
// [Source] keeps the content of a certificate, its key and its authorities, and reloads the content
// when the files change. Connections take the current content when they begin. [NodeName] relates a
// certificate to a node of the cluster. [Authority] and [Directory] are the small certificate
// authority of `chronik cert`.
//
// Invariants: a Source always has usable content, because changed files that are invalid do not
// replace it. A private key is readable only by its owner, and no file is replaced unless the
// caller says so.
//
// Start reading at source.go.
package certs
